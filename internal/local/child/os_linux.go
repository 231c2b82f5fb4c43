package child

import (
	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// signalProcesses signals the processes that belong to dir, and returns their number.
func signalProcesses(dir string, signal unix.Signal) (n int) {
	for _, p := range proctable.All() {
		// The descriptor refers to the process even if its ID is used again.
		fd, err := unix.PidfdOpen(p.PID, 0)
		if err != nil {
			continue
		}
		if environBelongsToDir(append([]byte{0}, p.Environ()...), dir) && unix.PidfdSendSignal(fd, signal, nil, 0) == nil {
			n++
		}
		_ = unix.Close(fd)
	}
	return n
}
