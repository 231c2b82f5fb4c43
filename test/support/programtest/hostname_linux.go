package programtest

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// SetHostName sets the host name of the programs that the goroutine of the test starts from now on.
// It skips the test if UTS namespaces are not permitted.
func SetHostName(t testing.TB, name string) {
	t.Helper()
	original, err := os.Open("/proc/thread-self/ns/uts")
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = original.Close() })
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
		runtime.UnlockOSThread()
		t.Skipf("UTS namespaces are not permitted: %v", err)
	}
	// The thread must not end with the test: programs that it has started with Pdeathsig would be killed.
	t.Cleanup(func() {
		if unix.Setns(int(original.Fd()), unix.CLONE_NEWUTS) == nil {
			runtime.UnlockOSThread()
		}
	})
	if err := unix.Sethostname([]byte(name)); err != nil {
		t.Fatal(err)
	}
}
