package child

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReplicasOfKilledWeirAreAwaited(t *testing.T) {
	t.Parallel()
	replica, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer replica.Close()
	aborted := make(chan struct{})
	close(aborted)
	for lock, want := range map[int]bool{unix.LOCK_SH: false, unix.LOCK_UN: true} {
		_ = unix.Flock(int(replica.Fd()), lock)
		if ended := awaitOrphanedReplicas(filepath.Dir(replica.Name()), minOrphanStopTime, slog.New(slog.DiscardHandler), aborted); ended != want {
			t.Errorf("after the flock operation %d, the replicas have ended: %t", lock, ended)
		}
	}
}
