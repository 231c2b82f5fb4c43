package programtest

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/http/socket"
)

// RunNoLeaks runs the tests of a package and returns the exit code, which is 1 if
// the tests left goroutines, open descriptors or child processes behind.
func RunNoLeaks(m *testing.M) int {
	before := inUse()
	code := m.Run()
	if code == 0 {
		if err := before.wait(); err != nil {
			fmt.Fprintln(os.Stderr, "the tests leak:", err)
			return 1
		}
	}
	return code
}

// NoLeaks fails the test if there are more goroutines, open descriptors or child
// processes after its clean-up than now. It counts those of the whole process:
// the test must not be parallel.
//
// The garbage collector is off until then, because it closes forgotten files.
func NoLeaks(t testing.TB) {
	t.Helper()
	before := inUse()
	percent := debug.SetGCPercent(-1)
	t.Cleanup(func() {
		if err := before.wait(); err != nil {
			t.Error(err)
		}
		debug.SetGCPercent(percent)
	})
}

// resources are what a process can leak.
type resources struct {
	goroutines, descriptors, children int
}

func inUse() resources {
	// The goroutine of os/signal starts with its first use and stays.
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGWINCH)
	signal.Stop(c)
	socket.StartBackgroundGoroutines() // these stay, too
	return resources{runtime.NumGoroutine(), Descriptors(), children()}
}

// wait waits until no more resources are in use than before.
func (before resources) wait() error {
	err := Poll(func() error {
		now := inUse()
		if now.goroutines > before.goroutines || now.descriptors > before.descriptors || now.children > before.children {
			return fmt.Errorf("%+v before, %+v now", before, now)
		}
		return nil
	})
	if err != nil {
		stacks := make([]byte, 1<<20)
		return fmt.Errorf("%w\n%s", err, stacks[:runtime.Stack(stacks, true)])
	}
	return nil
}

// Descriptors returns how many descriptors this process has open. Those of Go's
// poller are left out: the runtime opens them at the first timer, pipe or socket,
// and never closes them.
func Descriptors() int {
	n := 0
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		file, err := os.Readlink(link) // fails for the directory that Glob read
		if err == nil && !strings.Contains(file, "[eventpoll]") && !strings.Contains(file, "[eventfd]") {
			n++
		}
	}
	return n
}

// children returns how many child processes this process has, including zombies.
func children() int {
	n := 0
	lists, _ := filepath.Glob("/proc/self/task/*/children")
	for _, list := range lists {
		pids, _ := os.ReadFile(list)
		n += len(strings.Fields(string(pids)))
	}
	return n
}
