package local

import (
	"github.com/weir-run/weir/internal/host/portlock"
)

// ports are the ports of a replica: those of fwatchdog and its metrics, and that of the handler.
type ports struct{ function, metrics, handler int }

// replicaPorts are below the ephemeral range of Linux (32768 to 60999).
var replicaPorts = portlock.NewPortPool(10000, 29999, 3)

// reservePorts returns ports that no other replica on this machine gets before the call of release.
func reservePorts() (reserved ports, release func(), err error) {
	first, err := replicaPorts.Reserve()
	return ports{function: first.Number, metrics: first.Number + 1, handler: first.Number + 2}, first.Release, err
}
