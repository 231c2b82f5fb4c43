package contract

import "net/netip"

// The observer is the sidecar `fwatchdog observe`. It serves ReadyPath, HealthPath and /metrics on one port.
const (
	// ObserverName is the name of its container, by which weir recognizes it, and of its port.
	ObserverName = "weir-observer"
	// ObserverPort is its default port, and ObserverPortSetting the setting for another one.
	ObserverPort        = 9781
	ObserverPortSetting = "observe_port"
	// ObserverDrainSetting is the setting that, if false, makes it exit at once when its pod stops.
	ObserverDrainSetting = "observe_drain"
	// ObserverAwaitListenerQuery, as the query of ReadyPath, says that a container of the pod has no readiness probe.
	// The observer is then not ready before the application listens.
	ObserverAwaitListenerQuery = "await=listener"
)

// HeaderObserverRules has the ObserverRules as JSON, in each request of weir for the observer's metrics.
// So the observer needs no access to the API server, and a changed probe needs no new injection.
// They apply until a request has others. Every change of what counts is activity, so that a peer that sends its
// own rules can keep the pod running, as with any request, but cannot make it look idle to weir.
const HeaderObserverRules = "X-Weir-Observer-Rules"

// Limits of ObserverRules. With the longest values they fit into MaxObserverRulesSize bytes.
const (
	MaxObserverProbes    = 64
	MaxObserverPeers     = 512
	MaxObserverPorts     = 128
	MaxObserverRulesSize = 40 << 10
)

// ObserverRules say which traffic is not activity. They come from weir, because only the API server knows
// a pod's present probes and the addresses of other pods.
type ObserverRules struct {
	Probes      []ObserverProbe `json:"probes,omitempty"`
	IgnorePeers []netip.Prefix  `json:"ignorePeers,omitempty"`
	IgnorePorts []uint16        `json:"ignorePorts,omitempty"`
	// BusyWhileConnected: every open connection keeps the pod.
	BusyWhileConnected bool `json:"busyWhileConnected,omitempty"`
	// HTTPPorts are named for HTTP or gRPC. There, data that gets no response may be an HTTP/2 control frame.
	HTTPPorts []uint16 `json:"httpPorts,omitempty"`
	// AwaitPort must have a listener before the observer is ready. It stands in for a missing readiness probe.
	AwaitPort uint16 `json:"awaitPort,omitempty"`
}

// ObserverProbe is a readiness or liveness probe.
type ObserverProbe struct {
	Kind ProbeKind `json:"kind"`
	// Port is 0 for ProbeExec, which may connect to any port over loopback.
	Port           uint16 `json:"port,omitempty"`
	PeriodSeconds  int    `json:"periodSeconds"`
	TimeoutSeconds int    `json:"timeoutSeconds"`
	// DelaySeconds is the initial delay. The observer counts it from its own start.
	DelaySeconds int `json:"delaySeconds,omitempty"`
}

// ProbeKind is how a probe checks its container.
type ProbeKind string

const (
	ProbeHTTP  ProbeKind = "http"
	ProbeHTTPS ProbeKind = "https"
	ProbeGRPC  ProbeKind = "grpc"
	ProbeExec  ProbeKind = "exec"
	// ProbeTCP sends no data. It only matters if the server resets its connections, which hides that.
	ProbeTCP ProbeKind = "tcp"
)

// Metrics that the observer has in addition to MetricRequests, MetricInFlight, MetricInFlightSeconds,
// MetricLastStart and MetricReady. Its MetricLastStart is the last activity, or its own start.
const (
	// MetricObserverUnreliable is 1 while the observer may miss activity. It has the label reason.
	MetricObserverUnreliable = "watchdog_observer_unsure"
	// MetricObserverIdleConnections is the part of MetricInFlight that keeps the pod, but is no load: connections that are
	// only open, or may never get a response. MetricInFlightSeconds leaves them out. Older observers lack it.
	MetricObserverIdleConnections = "watchdog_observer_idle_connections"
	// MetricObserverPeerLastActive is when a peer was last active, for the MaxReportedPeers that are busy or most recent.
	// It has the labels peer (an IP address), port (of the pod) and state. It is only served if name[]
	// asks for it, because its labels keep changing.
	MetricObserverPeerLastActive = "watchdog_observer_peer_last_active_timestamp_seconds"
	MaxReportedPeers             = 5
)

// Values of the label reason of MetricObserverUnreliable.
const (
	// ObserverUnsupported: the kernel or the container's sandbox does not report sockets.
	ObserverUnsupported = "unsupported"
	// ObserverReportsLost: the kernel has dropped reports in the last seconds.
	ObserverReportsLost = "lost"
	// ObserverDataStale: the sockets were not read recently, or there are too many.
	ObserverDataStale = "stale"
)

// Values of the label state of MetricObserverPeerLastActive.
const (
	PeerStateActive    = "active"    // data was exchanged
	PeerStateWaiting   = "waiting"   // it has sent data, and waits for the response
	PeerStateConnected = "connected" // a connection is open, with BusyWhileConnected
)
