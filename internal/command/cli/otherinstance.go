package cli

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/command/server"
)

// namePortOwner adds the process to an error of Listen, if another weir of this user has the port.
func namePortOwner(err error, dataDir string) error {
	failed, ok := errors.AsType[*net.OpError](err)
	if !ok || !errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	address, ok := failed.Addr.(*net.TCPAddr)
	if !ok {
		return err
	}
	others, _ := client.Instances(server.InstanceDirs(dataDir)...)
	for _, other := range others {
		if int(other.Listen.Port()) == address.Port {
			return withInstance(err, other)
		}
	}
	return err
}

// nameDataDirOwner adds the process to an error of the start, if another weir uses the data directory.
func nameDataDirOwner(err error, dataDir string) error {
	if others, _ := client.Instances(dataDir); len(others) > 0 {
		return withInstance(err, others[0])
	}
	return err
}

func withInstance(err error, other client.Instance) error {
	if other.PID == 0 {
		return err
	}
	return fmt.Errorf("%w; another weir has it: process %d, started in %s", err, other.PID, other.Dir)
}
