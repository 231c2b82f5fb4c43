package parent

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// turns lets the sleepers of a killed weir wake one after another, and only after its other replicas have ended; see
// contract.Replica. The locks last until this process exits. Where they do not work, nobody waits.
type turns struct {
	dir    string
	shared int // the descriptor of its parent
}

func joinTurns(dir string) turns {
	return turns{dir: dir, shared: lockShared(filepath.Dir(dir))}
}

func lockShared(dir string) (fd int) {
	fd, _ = unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	_ = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB)
	return fd
}

// await returns when every other replica has ended or waits too.
func (t turns) await(ctx context.Context) error {
	lockShared(t.dir)
	locked := make(chan struct{})
	go func() {
		defer close(locked)
		for unix.Flock(t.shared, unix.LOCK_EX) == unix.EINTR { // this gives up the shared lock before it waits
		}
	}()
	select {
	case <-locked:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
