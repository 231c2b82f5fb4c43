package resource

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/weir-run/weir/test/support/programtest"
)

// loadTree loads a recorded directory tree: a description, and then the files,
// each after a line "-- name --".
func loadTree(t testing.TB, name string) fstest.MapFS {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../testdata/cgroup", name+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	files, current := fstest.MapFS{}, ""
	for line := range strings.Lines(string(text)) {
		if name, ok := strings.CutPrefix(line, "-- "); ok {
			current = strings.TrimSuffix(name, " --\n")
			files[current] = &fstest.MapFile{}
			continue
		}
		if current != "" {
			files[current].Data = append(files[current].Data, line...)
		}
	}
	return files
}

// Properties of the machine on which the directory trees were recorded.
const (
	hostTotal, hostAvailable = 8192 * mib, 6192 * mib
	hostTasks, hostLimit     = 1042, 63317
)

// machine is the last sample if no cgroup has a limit.
var machine = Sample{100 * mib, 100*mib + hostAvailable}

func memoryOf(root fs.FS) *memorySource {
	m := newMemorySource(root).(*memorySource)
	m.host = func() (total, available uint64, err error) { return hostTotal, hostAvailable, nil }
	m.share.measure = func() uint64 { return machine.Used }
	return m
}

// trees are the recorded trees with the expected samples; nil means that an error is
// expected.
var trees = []struct {
	name         string
	memory, pids []Sample
}{
	{"v1-host", []Sample{{200 * mib, 0}, machine}, []Sample{{31, 0}, {77, 20896}}},
	{"v1-container", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 100}}},
	{"v1-container-namespace", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 0}, {hostTasks, hostLimit}}},
	{"v1-pod", []Sample{{140 * mib, 512 * mib}}, []Sample{{12, 0}, {hostTasks, hostLimit}}},
	{"v1-nested", []Sample{{140 * mib, 0}, {240 * mib, 512 * mib}}, []Sample{{12, 0}, {15, 100}}},
	{"v1-64k-pages", []Sample{{140 * mib, 0}, machine}, []Sample{{12, 100}}},
	{"v2-nested", []Sample{{200 * mib, 400 * mib}, {680 * mib, 800 * mib}}, []Sample{{31, 64}, {90, 500}}},
	{"v2-unlimited", []Sample{{200 * mib, 0}, machine}, []Sample{{31, 0}, {hostTasks, hostLimit}}},
	{"v2-root", []Sample{machine}, []Sample{{hostTasks, hostLimit}}},
	{"v2-not-delegated", []Sample{{700 * mib, 1024 * mib}}, []Sample{{90, 500}}},
	{"v2-container", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 100}}},
	{"v2-container-namespace", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 100}}},
	{"v2-above-namespace", []Sample{{140 * mib, 256 * mib}, {340 * mib, 512 * mib}}, []Sample{{12, 100}}},
	{"v2-beside-namespace", []Sample{machine}, nil},
	{"v2-renamed", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 100}}},
	{"v2-several-mounts", []Sample{{140 * mib, 256 * mib}, {240 * mib, 512 * mib}, {640 * mib, 1024 * mib}}, []Sample{{12, 100}, {20, 200}}},
	{"v2-no-memory", []Sample{machine}, []Sample{{12, 100}}},
	{"hybrid-v1", []Sample{{140 * mib, 256 * mib}}, []Sample{{hostTasks, hostLimit}}},
	{"hybrid-v2", []Sample{{140 * mib, 256 * mib}}, []Sample{{12, 100}}},
	{"over-the-machine", []Sample{{140 * mib, 0}, machine}, []Sample{{12, 0}, {hostTasks, hostLimit}}},
	{"less-than-cache", []Sample{{0, 256 * mib}}, []Sample{{12, 8}}},
	{"garbage-above", []Sample{{140 * mib, 256 * mib}, {640 * mib, 1024 * mib}}, []Sample{{12, 100}}},
	{"garbage-own", nil, nil},
	{"garbage-stat", nil, nil},
	{"garbage-paths", []Sample{machine}, []Sample{{hostTasks, hostLimit}}},
	{"no-mount", []Sample{machine}, nil},
	{"no-controllers", []Sample{machine}, []Sample{{hostTasks, hostLimit}}},
}

func TestMemoryOfTheMachine(t *testing.T) {
	got, err := newMachineMemory("/proc").Read(nil)
	if err != nil || len(got) != 1 || got[0].Used == 0 || got[0].Used >= got[0].Limit {
		t.Errorf("%v, %v", got, err)
	}
}

func TestRecordedCgroups(t *testing.T) {
	for _, c := range trees {
		t.Run(c.name, func(t *testing.T) {
			root := loadTree(t, c.name)
			for _, s := range []struct {
				name   string
				source Source
				want   []Sample
			}{{"memory", memoryOf(root), c.memory}, {"pids", newPidsSource(root), c.pids}} {
				// The second read uses what the first has found.
				for range 2 {
					before := []Sample{{1, 2}}
					got, err := s.source.Read(before)
					if (err != nil) != (s.want == nil) {
						t.Errorf("%s: error %v, want samples %v", s.name, err, s.want)
					}
					if err != nil {
						if errors.Is(err, ErrNoData) || len(got) != 1 {
							t.Errorf("%s: %v with error %v", s.name, got, err)
						}
						continue
					}
					if got[0] != before[0] || !slices.Equal(got[1:], s.want) {
						t.Errorf("%s: %v, want %v", s.name, got[1:], s.want)
					}
				}
			}
		})
	}
}

func TestAllRecordedCgroupsAreTested(t *testing.T) {
	found, err := filepath.Glob("../../../testdata/cgroup/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range found {
		name := strings.TrimSuffix(filepath.Base(path), ".txt")
		if !slices.ContainsFunc(trees, func(c struct {
			name         string
			memory, pids []Sample
		}) bool {
			return c.name == name
		}) {
			t.Errorf("%s is not tested", path)
		}
	}
}

// If any file of a tree is missing or invalid, the sources return an error or fewer
// samples. They return all samples again when the file is valid again.
func TestMissingCgroupFiles(t *testing.T) {
	for i, c := range trees {
		if i%programtest.Rounds(7, 2, 1) != 0 {
			continue
		}
		root := loadTree(t, c.name)
		m, p := memoryOf(root), newPidsSource(root)
		m.Read(nil) // reads the size of the machine, which does not change
		p.Read(nil)
		for name, file := range root {
			for _, invalid := range []*fstest.MapFile{nil, {}, {Data: []byte("\x00\n")}, {Mode: fs.ModeDir}} {
				if root[name] = invalid; invalid == nil {
					delete(root, name)
				}
				for range readsPerCgroupLookup {
					for _, s := range []Source{m, p} {
						samples, err := s.Read(nil)
						if err == nil && len(samples) == 0 {
							t.Fatalf("%s without %s: neither a sample nor an error", c.name, name)
						}
						for _, s := range samples {
							if s.Limit > hostTotal {
								t.Fatalf("%s without %s: %v", c.name, name, samples)
							}
						}
					}
				}
				root[name] = file
			}
			for range readsPerCgroupLookup {
				m.Read(nil)
				p.Read(nil)
			}
			if got, err := m.Read(nil); (err != nil) != (c.memory == nil) || err == nil && !slices.Equal(got, c.memory) {
				t.Fatalf("%s with %s again: memory %v, %v, want %v", c.name, name, got, err, c.memory)
			}
			if got, err := p.Read(nil); (err != nil) != (c.pids == nil) || err == nil && !slices.Equal(got, c.pids) {
				t.Fatalf("%s with %s again: pids %v, %v, want %v", c.name, name, got, err, c.pids)
			}
		}
	}
}

func TestChangedCgroupLimits(t *testing.T) {
	root := loadTree(t, "v2-container-namespace")
	m, p := memoryOf(root), newPidsSource(root)
	for _, limit := range []struct {
		text string
		want uint64
	}{{"268435456\n", 256 * mib}, {"536870912\n", 512 * mib}, {"104857600\n", 100 * mib}, {"max\n", 0}} {
		root["sys/fs/cgroup/memory.max"].Data = []byte(limit.text)
		if got, err := m.Read(nil); err != nil || got[0] != (Sample{140 * mib, limit.want}) {
			t.Errorf("memory.max %q: %v, %v", limit.text, got, err)
		}
	}
	root["sys/fs/cgroup/pids.max"].Data = []byte("17\n")
	if got, err := p.Read(nil); err != nil || !slices.Equal(got, []Sample{{12, 17}}) {
		t.Errorf("pids.max 17: %v, %v", got, err)
	}
}

// Above memory.high, the kernel slows all processes down so much that requests stall.
func TestLowerOfMemoryHighAndMaxCounts(t *testing.T) {
	const (
		slice   = "sys/fs/cgroup/system.slice/app.slice/"
		service = slice + "app.service/"
	)
	for _, c := range []struct {
		name           string
		files          map[string]string
		service, slice uint64 // the limits
	}{
		{"not set", map[string]string{service + "memory.high": "max\n", slice + "memory.high": "max\n"}, 400 * mib, 800 * mib},
		{"below max", map[string]string{service + "memory.high": "314572800\n"}, 300 * mib, 800 * mib},
		{"above max", map[string]string{service + "memory.high": "524288000\n"}, 400 * mib, 800 * mib},
		{"alone", map[string]string{service + "memory.high": "314572800\n", service + "memory.max": "max\n"}, 300 * mib, 800 * mib},
		{"alone in the parent", map[string]string{slice + "memory.high": "734003200\n", slice + "memory.max": "max\n"}, 400 * mib, 700 * mib},
		{"more than the machine has", map[string]string{service + "memory.high": "17179869184\n", service + "memory.max": "max\n"}, 0, 800 * mib},
	} {
		root := loadTree(t, "v2-nested")
		for name, text := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		want := []Sample{{200 * mib, c.service}, {680 * mib, c.slice}}
		if got, err := memoryOf(root).Read(nil); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v, %v, want %v", c.name, got, err, want)
		}
	}
}

// A supervisor may move a running process to another cgroup.
func TestMoveToAnotherCgroup(t *testing.T) {
	root := loadTree(t, "v2-nested")
	m := memoryOf(root)
	m.Read(nil)
	root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte("0::/system.slice/app.slice\n")}
	var got []Sample
	for range readsPerCgroupLookup {
		got, _ = m.Read(nil)
	}
	if want := []Sample{{680 * mib, 800 * mib}}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// If our cgroup is removed, the process has been moved, and its new cgroup is read. If
// only one file of the cgroup is missing, read returns an error.
func TestRemovedCgroup(t *testing.T) {
	root := loadTree(t, "v2-nested")
	m, p := memoryOf(root), newPidsSource(root)
	m.Read(nil)
	p.Read(nil)
	const own = "sys/fs/cgroup/system.slice/app.slice/app.service"
	for _, name := range []string{"/memory.current", "/pids.current"} {
		file := root[own+name]
		delete(root, own+name)
		s := Source(m)
		if name == "/pids.current" {
			s = p
		}
		if got, err := s.Read(nil); err == nil {
			t.Errorf("without %s: %v", name, got)
		}
		root[own+name] = file
	}
	m.Read(nil)
	p.Read(nil)
	for name := range root {
		if strings.HasPrefix(name, own) {
			delete(root, name)
		}
	}
	root[own+"/memory.max"] = &fstest.MapFile{Data: []byte("nothing\n")} // a cgroup that is being removed
	root[own+"/pids.max"] = root[own+"/memory.max"]
	root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte("0::/system.slice/app.slice\n")}
	if got, err := m.Read(nil); err != nil || !slices.Equal(got, []Sample{{680 * mib, 800 * mib}}) {
		t.Errorf("memory: %v, %v", got, err)
	}
	if got, err := p.Read(nil); err != nil || !slices.Equal(got, []Sample{{40, 0}, {90, 500}}) {
		t.Errorf("pids: %v, %v", got, err)
	}
}

func TestParseMounts(t *testing.T) {
	for _, c := range []struct {
		line string
		v2   bool
		want []mount
	}{
		{"35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory", false, []mount{{"/", "sys/fs/cgroup/memory"}}},
		{"35 31 0:32 / /sys/fs/cgroup/memory rw shared:1 master:2 - cgroup cgroup rw,memory,pids", false, []mount{{"/", "sys/fs/cgroup/memory"}}},
		{"35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory", true, nil},
		{"35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup2 cgroup rw,memory", false, nil},
		{"35 31 0:32 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu,memoryless", false, nil},
		{"35 31 0:32 /a\\040b\\134 /c\\011d rw,relatime - cgroup2 none rw", true, []mount{{"/a b\\", "c\td"}}},
		{"35 31 0:32 /a\\04 /c\\0 rw,relatime - cgroup2 none rw", true, []mount{{"/a\\04", "c\\0"}}},
		{"35 31 0:32 / / rw,relatime - cgroup2 none rw", true, []mount{{"/", "."}}},
		{"35 31 0:32 / /a/../b rw,relatime - cgroup2 none rw", true, nil},
		{"35 31 0:32 net:[4026531840] /a rw,relatime - cgroup2 none rw", true, nil},
		{"35 31 0:32 / /a rw,relatime - cgroup2", true, nil},
		{"35 31 0:32 / /a - cgroup2 none rw", true, nil},
	} {
		if got := parseMounts([]byte(c.line+"\n"), "memory", c.v2); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.line, got, c.want)
		}
	}
}

func TestFindInMount(t *testing.T) {
	c := cgroup{fileReader: fileReader{root: fstest.MapFS{
		"cg/b/x":     {},
		"cg/own/x":   {},
		"cg/a/own/x": {},
		"b/x":        {},
	}}}
	for _, h := range []struct{ root, point, own, want string }{
		{"/", "cg", "/", "cg"},
		{"/", "cg", "/a/own", "cg/a/own"},
		{"/a", "cg", "/a/own", "cg/own"},
		{"/a", "cg", "/a", "cg"},
		{"/a", "cg", "/ab", ""}, // /ab is not below /a
		{"/a", "cg", "/c/a/own", ""},
		{"/", "cg", "/../b", ""}, // outside the mount
		{"/..", "cg", "/../b", "cg/b"},
		{"/../..", "cg", "/../b", ""},
		{"/", "cg", "/b/x", ""}, // not a directory
		{"/", ".", "/b", "b"},
		{"/", ".", "/", "."},
	} {
		got, ok := mount{root: h.root, dir: h.point}.cgroupDir(&c, h.own)
		if !ok {
			got = ""
		}
		if got != h.want {
			t.Errorf("%s of %s at %s: %q, want %q", h.own, h.root, h.point, got, h.want)
		}
	}
}

func TestUnknownMachineSize(t *testing.T) {
	unlimited := memoryOf(loadTree(t, "v2-unlimited"))
	unlimited.host = func() (uint64, uint64, error) { return 0, 0, fs.ErrPermission }
	if got, err := unlimited.Read(nil); err != nil || !slices.Equal(got, []Sample{{200 * mib, 0}}) {
		t.Errorf("unlimited: %v, %v", got, err)
	}
	root := memoryOf(loadTree(t, "v2-root"))
	root.host = unlimited.host
	if got, err := root.Read(nil); !errors.Is(err, fs.ErrPermission) || len(got) > 0 {
		t.Errorf("root: %v, %v", got, err)
	}
	pages := memoryOf(loadTree(t, "v1-64k-pages"))
	pages.host = unlimited.host
	if got, err := pages.Read(nil); err != nil || !slices.Equal(got, []Sample{{140 * mib, 0}}) {
		t.Errorf("no limit, pages of 64 KiB: %v, %v", got, err)
	}
	files := loadTree(t, "v2-unlimited")
	files["proc/sys/kernel/pid_max"] = &fstest.MapFile{Data: []byte("32768\n")}
	if got, err := newPidsSource(files).Read(nil); err != nil || got[1] != (Sample{hostTasks, 32768}) {
		t.Errorf("small pid_max: %v, %v", got, err)
	}
	delete(files, "proc/sys/kernel/pid_max")
	if got, err := newPidsSource(files).Read(nil); err != nil || got[1] != (Sample{hostTasks, hostLimit}) {
		t.Errorf("without pid_max: %v, %v", got, err)
	}
	delete(files, "proc/sys/kernel/threads-max")
	if got, err := newPidsSource(files).Read(nil); err != nil || got[1] != (Sample{hostTasks, 0}) {
		t.Errorf("without either: %v, %v", got, err)
	}
}

// TestThisMachine reads the cgroups of the test.
func TestThisMachine(t *testing.T) {
	root := newHostFS()
	for name, s := range map[string]Source{"memory": newMemorySource(root), "pids": newPidsSource(root)} {
		got, err := s.Read(nil)
		if err != nil {
			t.Logf("%s: %v", name, err) // there may be no such cgroup
			continue
		}
		limited := slices.ContainsFunc(got, func(s Sample) bool { return s.Limit > 0 })
		if len(got) == 0 || got[0].Used == 0 || !limited {
			t.Errorf("%s: %v", name, got)
		}
		t.Logf("%s: %v", name, got)
	}
}

// nestedCgroups are two real cgroups, one inside the other.
type nestedCgroups struct {
	outer, inner string // directories
	top          string // where the hierarchy is mounted
	limit        string // name of the file with the limit
}

// newNestedCgroups skips the test if cgroups cannot be created.
func newNestedCgroups(t *testing.T, controller, v1limit, v2limit string) nestedCgroups {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can create cgroups")
	}
	c := cgroup{fileReader: fileReader{root: newHostFS()}, controller: controller}
	if err := c.locate(); err != nil {
		t.Skip(err)
	}
	l := nestedCgroups{top: "/" + c.dirs[len(c.dirs)-1], limit: v1limit}
	parent := c.dirs[0]
	if c.v2 { // only the root can have both processes and children with controllers
		parent = c.dirs[len(c.dirs)-1]
	}
	l.outer = filepath.Join("/"+parent, fmt.Sprintf("guard-test-%d", os.Getpid()))
	l.inner = filepath.Join(l.outer, "inner")
	if c.v2 {
		l.limit = v2limit
	}
	for _, dir := range []string{l.outer, l.inner} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Skip(err)
		}
		t.Cleanup(func() { removeCgroup(t, dir) })
		if c.v2 && dir == l.outer {
			if err := os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+controller), 0); err != nil {
				t.Skip(err)
			}
		}
		if _, err := os.Stat(filepath.Join(dir, l.limit)); err != nil {
			t.Skipf("the %s controller is not delegated: %v", controller, err)
		}
	}
	return l
}

// removeCgroup removes a cgroup. That fails until its last process has been reaped.
func removeCgroup(t *testing.T, dir string) {
	if err := programtest.Poll(func() error {
		if err := os.Remove(dir); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}

func (l nestedCgroups) set(t *testing.T, dir string, limit uint64) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, l.limit), []byte(strconv.FormatUint(limit, 10)), 0); err != nil {
		t.Fatal(err)
	}
}

// enter moves the helper to the inner cgroup.
func (l nestedCgroups) enter(t *testing.T, h *helper) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(l.inner, "cgroup.procs"), []byte(strconv.Itoa(h.pid)), 0); err != nil {
		t.Fatal(err)
	}
}

// A real process in a real cgroup whose limits change.
func TestMemoryOfRealCgroup(t *testing.T) {
	l := newNestedCgroups(t, "memory", "memory.limit_in_bytes", "memory.max")
	l.set(t, l.outer, 256*mib)
	h := startHelper(t, 0, 0)
	l.enter(t, h)
	before := h.read(t, "memory")
	if limited := before[len(before)-1].Limit; limited != 256*mib {
		t.Errorf("limit of the outer cgroup: %v", before)
	}
	h.read(t, strconv.Itoa(40*mib))
	after := h.read(t, "memory")
	// The kernel charges memory in batches, so that some may already be counted before.
	if more := int64(after[0].Used) - int64(before[0].Used); more < 39*mib || more > 60*mib {
		t.Errorf("%v, then %v with 40 MiB more", before, after)
	}
	for _, limit := range []uint64{128 * mib, 192 * mib, 112 * mib} {
		l.set(t, l.inner, limit)
		got := h.read(t, "memory")
		// The two cgroups are not read at the same instant.
		if got[0].Limit != limit || got[1].Limit != 256*mib || got[1].Used+mib < got[0].Used {
			t.Errorf("limit %d: %v", limit, got)
		}
	}
}

func TestPidsOfRealCgroup(t *testing.T) {
	l := newNestedCgroups(t, "pids", "pids.max", "pids.max")
	h := startHelper(t, 0, 0)
	l.enter(t, h)
	if got := h.read(t, "pids"); got[0].Used == 0 || got[0].Limit != 0 {
		t.Errorf("no limit: %v", got)
	}
	l.set(t, l.outer, 500)
	if got := h.read(t, "pids"); got[0].Limit != 0 || got[1].Limit != 500 {
		t.Errorf("limit of the outer cgroup: %v", got)
	}
	l.set(t, l.inner, 200)
	got := h.read(t, "pids")
	if got[0].Limit != 200 || got[1].Limit != 500 || got[0].Used != got[1].Used {
		t.Errorf("limits of both cgroups: %v", got)
	}
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", h.pid))
	if err != nil || got[0].Used != uint64(len(tasks)) {
		t.Errorf("%v, but there are %d tasks, %v", got, len(tasks), err)
	}
}

// In a container, its cgroup is mounted in place of the whole hierarchy, with or
// without a cgroup namespace.
func TestMemoryInContainer(t *testing.T) {
	for name, unshare := range map[string]string{"namespace": "unshare -C -m", "no namespace": "unshare -m"} {
		t.Run(name, func(t *testing.T) {
			l := newNestedCgroups(t, "memory", "memory.limit_in_bytes", "memory.max")
			if out, err := exec.Command("sh", "-c", unshare+" true").CombinedOutput(); err != nil {
				t.Skipf("%s: %v, %s", unshare, err, out)
			}
			l.set(t, l.outer, 256*mib)
			h := startHelperIn(t, fmt.Sprintf(`echo $$ > %s/cgroup.procs; exec %s sh -ec 'mount --bind %s %s; exec "$0" "$@"' "$0" "$@"`,
				l.inner, unshare, l.inner, l.top), 0, 0)
			got := h.read(t, "memory")
			if len(got) == 0 || got[0].Used == 0 {
				t.Errorf("%v", got)
			}
			// Version 1 shows limits above the mounted cgroup.
			if l.limit == "memory.limit_in_bytes" && got[0].Limit != 256*mib {
				t.Errorf("limit of an invisible cgroup: %v", got)
			}
			l.set(t, l.inner, 128*mib)
			if got := h.read(t, "memory"); len(got) != 1 || got[0].Limit != 128*mib {
				t.Errorf("own limit: %v", got)
			}
		})
	}
}

// For any content of the files in /proc, locate finds valid file names or returns an
// error.
func FuzzCgroup(f *testing.F) {
	for _, c := range trees {
		root := loadTree(f, c.name)
		f.Add(root["proc/self/cgroup"].Data, root["proc/self/mountinfo"].Data, root["proc/self/stat"].Data)
	}
	f.Add([]byte("0::/../.."), []byte("1 1 0:1 /.. /a/\\056\\056/b rw - cgroup2 none rw"), []byte("7"))
	f.Fuzz(func(t *testing.T, cgroupText, mountinfo, stat []byte) {
		for _, controller := range []string{"memory", "pids"} {
			c := cgroup{controller: controller, fileReader: fileReader{root: allDirs{
				"proc/self/cgroup":    {Data: cgroupText},
				"proc/self/mountinfo": {Data: mountinfo},
				"proc/self/stat":      {Data: stat},
			}}}
			if err := c.locate(); (err == nil) != (len(c.dirs) > 0) {
				t.Fatalf("%q, %v", c.dirs, err)
			}
			if len(c.dirs) > maxCgroupDepth {
				t.Fatalf("%d cgroups", len(c.dirs))
			}
			for i, dir := range c.dirs {
				if !fs.ValidPath(dir) {
					t.Fatalf("%q is not a valid name", dir)
				}
				if i > 0 && dir != path.Dir(c.dirs[i-1]) {
					t.Fatalf("%q is not above %q", dir, c.dirs[i-1])
				}
			}
		}
	})
}

// allDirs is a file system in which every other name is a directory.
type allDirs map[string]*fstest.MapFile

func (d allDirs) Open(name string) (fs.File, error) { return fstest.MapFS(d).Open(name) }

func (d allDirs) Stat(name string) (fs.FileInfo, error) {
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "stat", Path: name, Err: fs.ErrInvalid}
	}
	return fs.Stat(fstest.MapFS{"dir/file": {}}, "dir")
}

func FuzzCgroupFiles(f *testing.F) {
	const stat = "anon 1\ninactive_file 20\nhierarchical_memory_limit 700\ntotal_inactive_file 30\n"
	f.Add([]byte("100\n"), []byte("1000\n"), []byte(stat), []byte("50\n"), []byte("100\n"))
	f.Add([]byte("100\n"), []byte("max\n"), []byte(stat), []byte("50\n"), []byte("max\n"))
	f.Add([]byte("18446744073709551615\n"), []byte("9223372036854771712\n"), []byte("inactive_file\n"), []byte("-1"), []byte("1e3"))
	f.Fuzz(func(t *testing.T, used, limit, stat, tasks, maxTasks []byte) {
		for _, name := range []string{"v1-container", "v2-container"} {
			root := loadTree(t, name)
			for file, text := range map[string][]byte{
				"memory/memory.usage_in_bytes": used, "memory/memory.limit_in_bytes": limit, "memory/memory.stat": stat,
				"pids/pids.current": tasks, "pids/pids.max": maxTasks,
				"memory.current": used, "memory.max": limit, "memory.stat": stat, "pids.current": tasks, "pids.max": maxTasks,
			} {
				if old := root["sys/fs/cgroup/"+file]; old != nil {
					old.Data = text
				}
			}
			for _, c := range []struct {
				source Source
				limit  uint64
				count  int
			}{{memoryOf(root), hostTotal, 2}, {newPidsSource(root), hostLimit, 2}} {
				got, err := c.source.Read(nil)
				if (err == nil) != (len(got) > 0) || len(got) > c.count {
					t.Fatalf("%s: %v, %v", name, got, err)
				}
				for _, s := range got {
					if s.Limit > c.limit {
						t.Fatalf("%s: %v", name, got)
					}
				}
				if len(got) > 0 && got[len(got)-1].Limit == 0 {
					t.Fatalf("%s: %v has no limit", name, got)
				}
			}
		}
	})
}

// gVisor has no memory.stat.
func TestMemoryWithoutStat(t *testing.T) {
	for name, stat := range map[string]string{"v1-container": "memory/memory.stat", "v2-container": "memory.stat"} {
		root := loadTree(t, name)
		delete(root, "sys/fs/cgroup/"+stat)
		if got, err := memoryOf(root).Read(nil); err != nil || !slices.Equal(got, []Sample{{200 * mib, 256 * mib}}) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}
