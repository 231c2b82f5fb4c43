package socket

import (
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestShortSliceStaysInItsThread: a handler keeps the slice and the priority that it would have without it.
func TestShortSliceStaysInItsThread(t *testing.T) {
	runtime.LockOSThread() // the thread ends with the test
	if err := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 19); err != nil {
		t.Fatal(err)
	}
	before, err := unix.SchedGetAttr(0, 0)
	if err != nil || !mayShortenSlice() || before.Runtime == 0 || before.Policy != unix.SCHED_NORMAL {
		t.Skipf("the slice cannot be chosen here: %+v, %v", before, err)
	}
	// The loop of another test may have used this thread.
	if err := unix.SchedSetAttr(0, &unix.SchedAttr{Nice: 19, Flags: before.Flags}, 0); err != nil {
		t.Fatal(err)
	}
	shortenSlice()
	if own, err := unix.SchedGetAttr(0, 0); err != nil || time.Duration(own.Runtime) != busySlice || own.Nice != 19 {
		t.Errorf("the thread has %+v, %v", own, err)
	}
	child := exec.Command("sleep", "60")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer child.Wait()
	defer child.Process.Kill()
	if got, err := unix.SchedGetAttr(child.Process.Pid, 0); err != nil || time.Duration(got.Runtime) == busySlice || got.Nice != 19 || got.Flags != 0 {
		t.Errorf("the child has %+v, %v", got, err)
	}
}
