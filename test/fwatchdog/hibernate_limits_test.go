//go:build linux

package fwatchdog_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about the file of a hibernated handler, and about the memory of its cgroup.

const hogLimit = 128 // MiB

// withoutCapabilities starts a command as root in name only.
var withoutCapabilities = []string{"setpriv", "--no-new-privs", "--inh-caps=-all", "--bounding-set=-all"}

// startHibernatingHog starts the hog in a cgroup of hogLimit, with the file in dir.
func startHibernatingHog(t *testing.T, dir string, env ...string) *limitedWatchdog {
	t.Helper()
	interpreter(t, "setpriv")
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) == nil && fs.Type == unix.TMPFS_MAGIC {
		t.Skip("needs a TMPDIR on a disk")
	}
	env = append(env, shortIdle, "handler_sleep=hibernate", "hibernate_dir="+dir)
	return startLimitedBy(t, cgroup.Limits{Memory: hogLimit * mib}, append(withoutCapabilities, fwatchdogPath(t)), env...)
}

// keepInRequest is keep while a request keeps the handler awake.
func (w *limitedWatchdog) keepInRequest(size int) {
	w.t.Helper()
	release := w.occupy()
	w.keep(size)
	release()
}

// waitFreed waits until the handler hibernates, and has freed at least so many MiB.
func (w *limitedWatchdog) waitFreed(size int) {
	w.t.Helper()
	eventually(w.t, "the handler hibernates", func() bool {
		if strings.Contains(w.Log.String(), "stopped instead") {
			w.t.Fatal("the handler was stopped")
		}
		return w.metric(hibernatedBytes) >= float64(size*mib)
	})
}

// openFilesIn returns the descriptors of a process for files in dir, as paths in /proc.
func openFilesIn(pid int, dir string) (found []string) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasPrefix(target, dir+"/") {
			found = append(found, link)
		}
	}
	return found
}

//test:slow
func TestHibernationFileTellsNothing(t *testing.T) {
	t.Parallel()
	testHibernationFile(t, t.TempDir())
}

func testHibernationFile(t *testing.T, dir string) {
	const size = 8
	secret := rand.Text()
	w := startHibernatingHog(t, dir, "SECRET="+secret) // a Go program copies its environment to the heap
	wantNoName := func() {
		t.Helper()
		if names, err := os.ReadDir(dir); len(names) > 0 || err != nil {
			t.Errorf("the directory has %v, %v", names, err)
		}
	}
	w.keepInRequest(size)
	w.waitFreed(size)
	var files []string
	eventually(t, "fwatchdog has one file", func() bool { files = openFilesIn(w.Pid(), dir); return len(files) == 1 })
	file, handler := files[0], w.waitProcesses(1)
	wantNoName()

	for who, argv := range map[string][]string{"another user": {"setpriv", "--reuid=12000"}, "the same user": withoutCapabilities} {
		if out, err := exec.Command(argv[0], append(argv[1:], "env", "LC_ALL=C", "wc", "-c", file)...).CombinedOutput(); !strings.Contains(string(out), "Permission denied") {
			t.Errorf("%s reads the file: %s, %v", who, out, err)
		}
	}
	// Only root can. Most of the hog's memory is zeros.
	content, err := os.ReadFile(file)
	if len(content) < size*mib || bytes.Contains(content, []byte(secret)) || bytes.Contains(content, make([]byte, 16)) {
		t.Errorf("the file has %d bytes, %v; want all memory, and no plain text", len(content), err)
	}
	info, _ := os.ReadFile(strings.Replace(file, "/fd/", "/fdinfo/", 1))
	flags, _ := strconv.ParseInt(regexp.MustCompile(`flags:\s+(\d+)`).FindStringSubmatch(string(info))[1], 8, 64)
	if flags&syscall.O_CLOEXEC == 0 || openFilesIn(handler[0].Pid, dir) != nil {
		t.Errorf("the handler has the file, or the next would inherit it:\n%s", info)
	}

	release := w.occupy()
	eventually(t, "the wake-up ends the file", func() bool { return openFilesIn(w.Pid(), dir) == nil })
	release()
	w.waitFreed(size)
	w.Kill()
	wantGone(t, handler)
	wantNoName()
}

// In a full container, the kernel must reclaim the file's cache. In an emptier one, that could remain.
//
//test:slow
func TestHibernationFreesTheMemoryOfAContainer(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	testHibernationFreesMemory(t, t.TempDir(), 30, 85)
}

func testHibernationFreesMemory(t *testing.T, dir string, percents ...int) {
	w := startHibernatingHog(t, dir)
	for _, percent := range slices.Repeat(percents, programtest.Rounds(1, 1, 25)) {
		size := hogLimit * percent / 100
		w.keepInRequest(size)
		w.waitFreed(size)
		if used, err := w.cgroup.Memory(); err != nil || used > hogLimit*mib/4 {
			t.Fatalf("the cgroup still uses %d MiB with its page cache, %v", used/mib, err)
		}
		if out, err := w.cgroup.Command(child(t, "hog"), fmt.Sprint("mib=", size-10)).CombinedOutput(); err != nil {
			t.Fatalf("another process cannot use the memory: %s, %v", out, err)
		}
		wantBody(t, w.do("GET", "/kept", ""), strconv.Itoa(size))
	}
	wantNoKill(t, w.cgroup)
}

// The memory guard must not take the memory that returns for what the first request needs.
//
//test:slow
func TestHibernationRejectsNoneOfTheFirstRequests(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	const size = hogLimit / 2
	w := startHibernatingHog(t, t.TempDir())
	w.keepInRequest(size)
	w.waitFreed(size)
	gate := filepath.Join(t.TempDir(), "gate")
	var requests []*pending
	for range 6 {
		requests = append(requests, w.begin("GET", "/wait?file="+gate, ""))
	}
	w.WaitLog("awake for a request")
	w.waitMetric("http_requests_in_flight", float64(len(requests)))
	writeFile(t, gate, "")
	for _, p := range requests {
		wantBody(t, p.response(), "waited")
	}
}
