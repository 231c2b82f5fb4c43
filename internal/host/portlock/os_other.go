//go:build !linux

package portlock

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// lockFile locks an empty file, which stays. It is not in TMPDIR, because each replica has its own.
func lockFile(name string, flags, how int) (io.Closer, error) {
	path := fmt.Sprintf("/tmp/.%s-%d", name, os.Geteuid())
	f, err := os.OpenFile(path, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, err
	}
	if unix.Flock(int(f.Fd()), how|unix.LOCK_NB) == unix.EWOULDBLOCK {
		_ = f.Close()
		return nil, ErrTaken
	}
	return f, nil
}

func lock(name string) (io.Closer, error) { return lockFile(name, os.O_CREATE, unix.LOCK_EX) }

func isLocked(e endpoint) bool {
	held, err := lockFile(e.lockName(), os.O_RDONLY, unix.LOCK_SH)
	if err == nil {
		_ = held.Close()
	}
	return err == ErrTaken
}

// allowsReusePort returns false, because ListenerVerifier.Check could not find out who has joined.
func (Address) allowsReusePort() bool { return false }
