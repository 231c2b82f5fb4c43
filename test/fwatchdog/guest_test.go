//go:build linux

package fwatchdog_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests change the whole machine, so they are not parallel, and run only in the guest of test/system/guest.

// changeGuest runs shell commands with arguments.
func changeGuest(t *testing.T, script string, args ...string) {
	t.Helper()
	if os.Getenv("WEIR_GUEST") == "" {
		t.Skip("changes the machine: see test/system/guest/README.md")
	}
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %s, %v", script, out, err)
	}
}

// overlay returns a directory like those of a container, whose files are stored in a directory of the guest.
func overlay(t *testing.T, storage string) string {
	dir := t.TempDir()
	changeGuest(t, `cd "$(mktemp -d -p "$1")"; mkdir l u w; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w none "$2"`, storage, dir)
	t.Cleanup(func() { changeGuest(t, `umount -l "$1"`, dir) })
	return dir
}

// Before Linux 6.10, overlayfs has no O_TMPFILE.
//
//test:slow
func TestHibernationOnOverlayfs(t *testing.T) {
	t.Run("file", func(t *testing.T) { testHibernationFile(t, overlay(t, "/tmp")) })
	t.Run("memory", func(t *testing.T) { testHibernationFreesMemory(t, overlay(t, "/tmp"), 30) })
	t.Run("on a tmpfs", func(t *testing.T) {
		w := start(t, "mode=http", "fprocess="+child(t, "hog"), shortIdle, "handler_sleep=hibernate", "hibernate_dir="+overlay(t, "/dev"))
		// Where a tmpfs has no O_DIRECT, as in Linux 6.1, the first write fails.
		eventually(t, "the directory is refused", func() bool {
			return regexp.MustCompile("is in memory|cannot be written").MatchString(w.Log.String())
		})
	})
}

func TestHibernationKeepsPagesInSwap(t *testing.T) {
	const size = 16
	changeGuest(t, "busybox mkswap /dev/ram1; busybox swapon /dev/ram1")
	defer changeGuest(t, "busybox swapoff /dev/ram1")
	w := startHibernatingHog(t, t.TempDir())
	hog := w.waitProcesses(1)[0].Pid
	// The kernel fails if it reclaims less than it was asked to.
	swapOut := func() {
		changeGuest(t, `cd "/sys/fs/cgroup$(sed s/^0::// /proc/$1/cgroup)"; echo max >memory.swap.max; echo 4M >memory.reclaim || true`, fmt.Sprint(hog))
	}
	release := w.occupy()
	w.keep(size)
	eventually(t, "1 MB of the handler are in swap", func() bool {
		swapOut()
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", hog))
		return regexp.MustCompile(`VmSwap:\s+\d{4}`).Match(status)
	})
	release()
	for range 2 {
		w.waitFreed(1)
		swapOut() // now also what has stayed, and fwatchdog
		wantBody(t, w.do("GET", "/kept", ""), fmt.Sprint(size))
	}
}

// This one changes nothing: it is the guest's test of a real interpreter, above all on arm64.
func TestHibernationOfPythonInTheGuest(t *testing.T) {
	changeGuest(t, "true")
	w := startHibernatingHog(t, t.TempDir(), "upstream_url=", "MIB=1", "fprocess=python3 "+programtest.File("test/system/containers/testdata/keeper.py"))
	first := w.do("GET", "/", "")
	wantStatus(t, first, 200)
	for range 3 {
		w.waitFreed(4)
		wantBody(t, w.do("GET", "/", ""), first.body)
	}
}

// No test of hibernation can follow this one, because the value 3 cannot be changed again.
func TestHibernationUnderYama(t *testing.T) {
	for scope := range 4 {
		t.Run(fmt.Sprint(scope), func(t *testing.T) {
			changeGuest(t, `echo $1 >/proc/sys/kernel/yama/ptrace_scope`, fmt.Sprint(scope))
			w := startHibernatingHog(t, t.TempDir())
			wantBody(t, w.do("GET", "/keep?mib=4", ""), "kept")
			if scope <= 1 {
				w.waitFreed(4)
				wantBody(t, w.do("GET", "/kept", ""), "4")
				return
			}
			w.WaitLog("ptrace_scope")
			eventually(t, "the handler is stopped", func() bool { return len(programtest.Descendants(w.Pid())) == 0 })
			wantBody(t, w.do("GET", "/kept", ""), "0")
		})
	}
}
