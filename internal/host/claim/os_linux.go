package claim

import (
	"errors"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// A lock is a socket with an abstract name. Like a port, it holds for all users of a network namespace, and leaves
// nothing behind.
func lockAddress(name string) *net.UnixAddr { return &net.UnixAddr{Name: "@" + name} }

func lock(name string) (io.Closer, error) {
	held, err := net.ListenUnixgram("unixgram", lockAddress(name))
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, ErrTaken
	}
	if err != nil {
		return nil, err
	}
	return held, nil
}

func isLocked(e endpoint) bool {
	c, err := net.DialUnix("unixgram", nil, lockAddress(e.lockName()))
	return err == nil && c.Close() == nil
}
