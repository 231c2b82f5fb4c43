package local

import (
	"github.com/weir-run/weir/internal/host/claim"
)

// ports are the ports of a replica: those of fwatchdog and its metrics, and that of the handler.
type ports struct{ function, metrics, handler int }

// replicaPorts are below the ephemeral range of Linux (32768 to 60999).
var replicaPorts = claim.NewPorts(10000, 29999)

// reservePorts returns ports that no other replica on this machine gets before the call of release.
func reservePorts() (reserved ports, release func(), err error) {
	var all [3]claim.Port
	release = func() {
		for _, port := range all {
			port.Release()
		}
	}
	for i := range all {
		if all[i], err = replicaPorts.Reserve(); err != nil {
			release()
			return ports{}, nil, err
		}
	}
	return ports{function: all[0].Number, metrics: all[1].Number, handler: all[2].Number}, release, nil
}
