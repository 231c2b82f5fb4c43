package function

import "time"

// ReadinessChecks are the application's own readiness checks that the provider has not seen pass. They are
// read-only. Checks of fwatchdog's own paths are not among them: weir reads /_/ready anyway, except
// in a pod with an Observer.
type ReadinessChecks struct {
	// Pending are the checks that weir can make itself, in order.
	Pending []ReadinessCheck
	// Awaited names a check that only the provider can make, or is empty.
	Awaited string
	// Sufficient: the provider waits for nothing but Pending, so that a pod without fwatchdog is
	// ready as soon as they pass. It may also wait for the pod's Observer; then Pending may be empty.
	Sufficient bool
}

// ReadinessCheck is an HTTP or TCP check of a port at the pod's own IP address.
type ReadinessCheck struct {
	// Name is for messages, such as "the readinessProbe of container app".
	Name string
	Port int
	// Scheme is http or https, or empty if the port only has to accept a connection.
	Scheme string
	// Path may have a query. Header has a line "Name: value\n" for each header.
	Path, Header string
	Timeout      time.Duration
	// NeedsWatchdog: only a response of fwatchdog passes.
	NeedsWatchdog bool
}
