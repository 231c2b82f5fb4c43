package function

import "github.com/weir-run/weir/internal/base/contract"

// ObserverSidecar is the sidecar that reports the TCP traffic of a pod. It is read-only.
type ObserverSidecar struct {
	// Port is that of its metrics, at the pod's address.
	Port int
	// Probes are those of the pod's other containers, MeshPorts those of a service mesh's proxy.
	Probes    []contract.ObserverProbe
	MeshPorts []uint16
	// HTTPPorts and AwaitPort are those of contract.ObserverRules.
	HTTPPorts []uint16
	AwaitPort uint16
	// Awaits: it is not ready before the application listens; see contract.ObserverAwaitListenerQuery.
	Awaits bool
	// Unprobed has the names of the containers without a readiness probe.
	Unprobed []string
	// HostNetwork: it sees the sockets of the whole node.
	HostNetwork bool
	// BesideWatchdog: the application has settings or probes of fwatchdog.
	BesideWatchdog bool
	// ApplicationRuns: another container of the pod runs.
	ApplicationRuns bool
	// Starting: its container is being created. Failure is why it does not run otherwise, or "".
	Starting bool
	Failure  string
}
