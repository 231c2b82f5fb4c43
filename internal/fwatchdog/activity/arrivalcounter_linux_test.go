package activity

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// Go's runtime signals threads and puts them to sleep, above all while it collects garbage.
func TestEveryVisitorAndNothingElseTripsTheWire(t *testing.T) {
	if !canUsePidfdGetfd() {
		t.Skip("needs pidfd_getfd")
	}
	server, _ := startPair(t, "AF_UNIX", "''")
	server.do("l.listen()")
	s := socketsOf(server.Processes(), server.Listeners)
	if err := s.read(new(sockdiag.Client), true); err != nil || len(s.listeners) != 1 {
		t.Fatalf("%d listeners: %v", len(s.listeners), err)
	}
	for round := range 100 {
		visited, w := round%2 == 0, startArrivalCounter(s.handler, s.listeners)
		if w == nil {
			t.Skip("needs the permission to borrow a child's descriptors")
		}
		if visited {
			server.do("c = socket(AF_UNIX); c.connect(at); l.accept()[0].close()")
		}
		go runtime.GC()
		_ = unix.Tgkill(os.Getpid(), w.thread, unix.SIGURG)
		if tripped := w.stopAndCount() > 0; tripped != visited {
			t.Fatalf("round %d: visited is %t, and tripped is %t", round, visited, tripped)
		}
	}
}
