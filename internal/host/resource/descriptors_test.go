package resource

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"
)

// limitsText is the content of /proc/PID/limits.
func limitsText(soft string) string {
	return "Limit                     Soft Limit           Hard Limit           Units     \n" +
		"Max cpu time              unlimited            unlimited            seconds   \n" +
		"Max open filesystems      3                    3                    files     \n" +
		fmt.Sprintf("Max open files            %-20s 1048576              files     \n", soft) +
		"Max locked memory         8388608              8388608              bytes     \n"
}

// addProcess adds a process to root, with its soft limit, its number of open
// descriptors, and the children of each thread. With sizeIsCount, the size of the
// directory is the number of descriptors, as on newer kernels.
func addProcess(root fstest.MapFS, name, soft string, open int, sizeIsCount bool, children ...string) {
	at := "proc/" + name
	root[at+"/limits"] = &fstest.MapFile{Data: []byte(limitsText(soft))}
	dir := &fstest.MapFile{Mode: fs.ModeDir | 0o500}
	if sizeIsCount {
		dir.Data = make([]byte, open)
	}
	root[at+"/fd"] = dir
	for n := range open {
		root[at+"/fd/"+strconv.Itoa(n)] = &fstest.MapFile{}
	}
	for i, c := range children {
		root[fmt.Sprintf("%s/task/%s%d/children", at, name, i)] = &fstest.MapFile{Data: []byte(c)}
	}
}

func TestOwnDescriptors(t *testing.T) {
	for _, sizeIsCount := range []bool{true, false} {
		root := fstest.MapFS{}
		addProcess(root, "self", "1024", 40, sizeIsCount)
		own := newOwnDescriptors(root)
		for range 3 {
			if got, err := own.Read([]Sample{{1, 2}}); err != nil || !slices.Equal(got, []Sample{{1, 2}, {40, 1024}}) {
				t.Errorf("size is count: %v: %v, %v", sizeIsCount, got, err)
			}
		}
		root["proc/self/limits"].Data = []byte(limitsText("16"))
		if got, err := own.Read(nil); err != nil || !slices.Equal(got, []Sample{{40, 16}}) {
			t.Errorf("size is count: %v, lower limit: %v, %v", sizeIsCount, got, err)
		}
		root["proc/self/limits"].Data = []byte(limitsText("unlimited"))
		if got, err := own.Read(nil); err != nil || !slices.Equal(got, []Sample{{40, 0}}) {
			t.Errorf("size is count: %v, no limit: %v, %v", sizeIsCount, got, err)
		}
		for _, invalid := range []string{"", "\n", limitsText("many"), limitsText("-1"), "Max open files 7", "Max open files            \n"} {
			root["proc/self/limits"].Data = []byte(invalid)
			if got, err := own.Read(nil); err == nil || errors.Is(err, ErrNoData) || len(got) > 0 {
				t.Errorf("size is count: %v, limits %q: %v, %v", sizeIsCount, invalid, got, err)
			}
		}
		root["proc/self/limits"].Data = []byte(limitsText("1024"))
		for name := range root {
			if strings.HasPrefix(name, "proc/self/fd") {
				delete(root, name)
			}
		}
		if got, err := own.Read(nil); err == nil || len(got) > 0 {
			t.Errorf("size is count: %v, no directory: %v, %v", sizeIsCount, got, err)
		}
	}
}

// On older kernels the size of the directory is not the number of descriptors.
func TestDirectorySizeIsNotTheCount(t *testing.T) {
	for _, size := range []int{1, 4096} {
		root := fstest.MapFS{}
		addProcess(root, "self", "1024", 40, true)
		root["proc/self/fd"].Data = make([]byte, size)
		if got, err := newOwnDescriptors(root).Read(nil); err != nil || !slices.Equal(got, []Sample{{40, 1024}}) {
			t.Errorf("size %d: %v, %v", size, got, err)
		}
	}
}

// The directory is listed once, to check whether its size is the count.
func TestDirectoryIsListedOnce(t *testing.T) {
	root := countingFS{MapFS: fstest.MapFS{}, opened: map[string]int{}}
	addProcess(root.MapFS, "self", "1024", 40, true)
	own := newOwnDescriptors(root)
	for range 10 {
		own.Read(nil)
	}
	if n := root.opened["proc/self/fd"]; n != 1 {
		t.Errorf("opened %d times", n)
	}
}

func TestLongDirectoriesAreListedLessOften(t *testing.T) {
	root := countingFS{MapFS: fstest.MapFS{}, opened: map[string]int{}}
	addProcess(root.MapFS, "self", "10000", 5*entriesPerRead, false)
	own := newOwnDescriptors(root)
	for range 60 {
		if got, err := own.Read(nil); err != nil || !slices.Equal(got, []Sample{{5 * entriesPerRead, 10000}}) {
			t.Fatalf("%v, %v", got, err)
		}
	}
	if n := root.opened["proc/self/fd"]; n != 10 {
		t.Errorf("opened %d times", n)
	}
}

// countingFS counts Open, but not Stat.
type countingFS struct {
	fstest.MapFS
	opened map[string]int
}

func (c countingFS) Open(name string) (fs.File, error) {
	c.opened[name]++
	return c.MapFS.Open(name)
}

func TestHandlerDescriptors(t *testing.T) {
	root, pid := fstest.MapFS{}, 0
	addProcess(root, "self", "1024", 5, true)
	handler := newHandlerDescriptors(root, func() int { return pid })
	wantNothing := func(what string) {
		t.Helper()
		if got, err := handler.Read(nil); !errors.Is(err, ErrNoData) || len(got) > 0 {
			t.Errorf("%s: %v, %v", what, got, err)
		}
	}
	wantNothing("no handler")
	pid = -1
	wantNothing("negative pid")
	pid = 41
	wantNothing("exited before the first read")
	addProcess(root, "41", "100", 7, true)
	if got, err := handler.Read(nil); err != nil || !slices.Equal(got, []Sample{{7, 100}}) {
		t.Errorf("%v, %v", got, err)
	}
	root["proc/41/limits"].Data = nil
	wantNothing("zombie")
	delete(root, "proc/41/limits")
	wantNothing("exited")
	addProcess(root, "42", "200", 7, true)
	pid = 42
	if got, err := handler.Read(nil); err != nil || !slices.Equal(got, []Sample{{7, 200}}) {
		t.Errorf("next handler: %v, %v", got, err)
	}
	addProcess(root, "43", "300", 7, true)
	pid = 43
	if got, err := handler.Read(nil); err != nil || !slices.Equal(got, []Sample{{7, 300}}) {
		t.Errorf("new handler while the old one exists: %v, %v", got, err)
	}
	pid = 42
	root["proc/42/limits"].Data = []byte("invalid\n")
	if got, err := handler.Read(nil); err == nil || errors.Is(err, ErrNoData) {
		t.Errorf("invalid limits: %v, %v", got, err)
	}
}

// readUntil reads until the sample is want. It stops after enough reads to find and read
// all processes.
func readUntil(t *testing.T, s Source, want Sample) {
	t.Helper()
	var got []Sample
	for range processSearchInterval + maxProcesses {
		var err error
		if got, err = s.Read(got[:0]); err != nil || len(got) != 1 {
			t.Fatalf("%v, %v", got, err)
		}
		if got[0] == want {
			return
		}
	}
	t.Fatalf("%v, want %v", got, want)
}

func TestDescriptorsOfDescendants(t *testing.T) {
	root := fstest.MapFS{}
	addProcess(root, "self", "1024", 5, true)
	addProcess(root, "10", "1000", 100, true, "11 ", "", "12 13 \n")
	addProcess(root, "11", "1000", 90, true, "invalid -3 0 99999999999 ")
	addProcess(root, "12", "100", 20, true, "14 ")
	addProcess(root, "13", "unlimited", 500, true, "10 13 ") // a cycle must not be followed
	addProcess(root, "14", "100", 30, true)
	addProcess(root, "20", "100", 100, true) // not a descendant
	handler := newHandlerDescriptors(root, func() int { return 10 }).(*handlerDescriptors)
	readUntil(t, handler, Sample{30, 100})
	if n := len(handler.processes); n != 5 {
		t.Errorf("found %d processes", n)
	}
	addProcess(root, "11", "1000", 999, true)
	readUntil(t, handler, Sample{999, 1000})
	for name := range root {
		if strings.HasPrefix(name, "proc/11/") {
			delete(root, name)
		}
	}
	readUntil(t, handler, Sample{30, 100})
	root["proc/14/limits"].Data = []byte("invalid")
	readUntil(t, handler, Sample{20, 100})
	addProcess(root, "12", "100", 1, true, "15 ")
	addProcess(root, "15", "100", 40, true)
	readUntil(t, handler, Sample{40, 100})
}

// Each read updates the process with the highest usage, and a few of the others.
func TestHighestDescendantIsAlwaysRead(t *testing.T) {
	root := fstest.MapFS{}
	addProcess(root, "self", "1024", 5, true)
	var all strings.Builder
	for n := range maxProcesses - 1 {
		fmt.Fprintf(&all, "%d ", 100+n)
		addProcess(root, strconv.Itoa(100+n), "1000", n, true)
	}
	addProcess(root, "10", "1000", 1, true, all.String())
	handler := newHandlerDescriptors(root, func() int { return 10 })
	readUntil(t, handler, Sample{maxProcesses - 2, 1000})
	for n := 900; n < 910; n++ {
		addProcess(root, strconv.Itoa(100+maxProcesses-2), "1000", n, true)
		if got, err := handler.Read(nil); err != nil || got[0].Used != uint64(n) {
			t.Errorf("%v, %v, want %d", got, err, n)
		}
	}
}

// A handler may start any number of processes and threads.
func TestManyDescendants(t *testing.T) {
	root := countingFS{MapFS: fstest.MapFS{}, opened: map[string]int{}}
	addProcess(root.MapFS, "self", "1024", 5, true)
	var all strings.Builder
	for n := range 3 * maxProcesses {
		fmt.Fprintf(&all, "%d ", 100+n)
		addProcess(root.MapFS, strconv.Itoa(100+n), "1000", 2, true, strconv.Itoa(1000+n))
	}
	threads := slices.Repeat([]string{all.String()}, 3*maxThreads)
	addProcess(root.MapFS, "10", "1000", 1, true, threads...)
	handler := newHandlerDescriptors(root, func() int { return 10 }).(*handlerDescriptors)
	readUntil(t, handler, Sample{2, 1000})
	if n := len(handler.processes); n != maxProcesses {
		t.Errorf("%d processes", n)
	}
	children, limits := 0, 0
	for name, n := range root.opened {
		if strings.HasSuffix(name, "/children") {
			children += n
		}
		if strings.HasSuffix(name, "/limits") {
			limits += n
		}
	}
	if children > maxThreads || limits > 2+descendantsPerRead {
		t.Errorf("read %d threads and %d processes", children, limits)
	}
}

// A real process and its child, whose limits change.
func TestDescriptorsOfRealProcesses(t *testing.T) {
	needDescriptors(t, 600)
	root := newHostFS()
	h := startHelper(t, 50, 300)
	handler := newHandlerDescriptors(root, func() int { return h.pid })
	count := func(pid int) uint64 {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err != nil {
			t.Fatal(err)
		}
		return uint64(len(entries))
	}
	setSoftLimit := func(pid int, n uint64) {
		var old unix.Rlimit
		if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &old); err != nil {
			t.Fatal(err)
		}
		if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: n, Max: old.Max}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if n := count(h.pid); n < 50 {
		t.Fatalf("%d descriptors", n)
	}
	if n := count(h.child); n < 300 {
		t.Fatalf("%d descriptors of the child", n)
	}
	setSoftLimit(h.pid, 500)
	setSoftLimit(h.child, 500)
	readUntil(t, handler, Sample{count(h.child), 500})
	setSoftLimit(h.child, 400)
	readUntil(t, handler, Sample{count(h.child), 400})
	setSoftLimit(h.pid, 60)
	readUntil(t, handler, Sample{count(h.pid), 60})
}

func TestOwnRealDescriptors(t *testing.T) {
	needDescriptors(t, 600)
	for _, sizeIsCount := range []bool{true, false} {
		own := newOwnDescriptors(newHostFS()).(*ownDescriptors)
		before, err := own.Read(nil)
		if err != nil {
			t.Fatal(err)
		}
		if !sizeIsCount {
			own.sizeIsCount = false
		} else if !own.sizeIsCount {
			t.Log("on this kernel, the size of the directory is not the count")
		}
		for range 300 {
			f, err := os.Open(os.DevNull)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
		}
		after, err := own.Read(nil)
		if err != nil {
			t.Fatal(err)
		}
		// The runtime may open some as well.
		if more := after[0].Used - before[0].Used; more < 300 || more > 310 {
			t.Errorf("size is count: %v: %v before, %v after", sizeIsCount, before, after)
		}
		var r unix.Rlimit
		if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil || after[0].Limit != r.Cur {
			t.Errorf("%v, limit %d, %v", after, r.Cur, err)
		}
	}
}

// No descriptor stays open, even after errors.
func TestSourcesCloseFiles(t *testing.T) {
	root, pid := newHostFS(), os.Getpid()
	bytes, inodes := newDisk(t.TempDir())
	sources := []Source{newMemorySource(root), newPidsSource(root), newOwnDescriptors(root), newHandlerDescriptors(root, func() int { return pid }), bytes, inodes}
	for _, s := range sources {
		s.Read(nil) // the first open file also opens the poller
	}
	count := newOwnDescriptors(root)
	before, err := count.Read(nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		pid = []int{os.Getpid(), 1, 1 << 22, 0}[i%4]
		for _, s := range sources {
			s.Read(nil)
		}
		f := fileReader{root: root}
		f.readFile("proc/self/fd") // a directory
		f.readFile("nowhere")
		f.readNumber("proc/self/stat")
	}
	if after, err := count.Read(nil); err != nil || after[0].Used > before[0].Used {
		t.Errorf("%v before, %v after, %v", before, after, err)
	}
}

func FuzzProcessFiles(f *testing.F) {
	f.Add([]byte(limitsText("1024")), []byte("0.52 0.58 0.59 3/1042 28841\n"))
	f.Add([]byte(limitsText("unlimited")), []byte("1 2 3 / 4"))
	f.Add([]byte("Max open files 1 1"), []byte(""))
	f.Fuzz(func(t *testing.T, limits, loadavg []byte) {
		if n, ok := parseOpenFilesLimit(limits); n >= noLimit || !ok && n != 0 {
			t.Fatalf("%q: %d, %v", limits, n, ok)
		}
		if n, ok := parseLoadavgTaskCount(loadavg); !ok && n != 0 {
			t.Fatalf("%q: %d", loadavg, n)
		}
	})
}
