package resource

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroup finds the cgroup of this process for one controller, and the cgroups
// above it that are visible here.
type cgroup struct {
	fileReader
	controller string

	dirs  []string // names in files.root, innermost first
	v2    bool
	own   []byte    // /proc/self/cgroup when dirs were found
	found resultTTL // of dirs
}

// maxCgroupDepth is the maximum number of nested cgroups that are read. Kubernetes
// creates five.
const maxCgroupDepth = 32

// appendHierarchySamples appends the samples of the innermost cgroup that has the controller, and
// of those above it that have a limit. read reads one cgroup; own is true for the
// innermost. If read returns fs.ErrNotExist, the cgroup does not have the
// controller.
func (c *cgroup) appendHierarchySamples(dst []Sample, read func(dir string, own bool) (Sample, error)) ([]Sample, error) {
	start := len(dst)
	var missing error
	for _, dir := range c.dirs {
		own := len(dst) == start
		s, err := read(dir, own)
		switch {
		case err == nil && (own || s.Limit > 0):
			dst = append(dst, s)
		case !own || err == nil:
			// A cgroup above that has no limit or cannot be read.
		case errors.Is(err, fs.ErrNotExist):
			missing = err
		default:
			return dst, err
		}
	}
	if len(dst) == start {
		return dst, missing
	}
	return dst, nil
}

// wrapMissingFile converts fs.ErrNotExist for a cgroup that has the controller, because
// appendHierarchySamples skips a cgroup with this error.
func wrapMissingFile(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("incomplete cgroup: %v", err)
	}
	return err
}

// readsPerCgroupLookup is the number of reads after which the cgroup is located again,
// because the process may have been moved. Locating it takes as long as a read.
const readsPerCgroupLookup = 10

// errNoController means that the kernel does not have the controller, or that it
// is disabled.
var errNoController = errors.New("no such controller")

// locate updates dirs.
func (c *cgroup) locate() error {
	if len(c.dirs) > 0 && c.found.isValid() {
		return nil
	}
	c.found = newResultTTL(readsPerCgroupLookup - 1)
	text, err := c.readFile("proc/self/cgroup")
	if err != nil {
		c.reset()
		return err
	}
	if len(c.dirs) > 0 && bytes.Equal(text, c.own) {
		return nil
	}
	c.reset()
	own := bytes.Clone(text)
	name, v2, ok := parseCgroup(own, c.controller)
	if !ok {
		return fmt.Errorf("proc/self/cgroup: no %s controller: %w", c.controller, errNoController)
	}
	large := fileReader{root: c.root} // with its own buffer, which is large and not needed later
	text, err = large.readFile("proc/self/mountinfo")
	if err != nil {
		return err
	}
	dir, top := "", ""
	for _, m := range parseMounts(text, c.controller, v2) {
		found, ok := m.cgroupDir(c, name)
		if ok && (dir == "" || levelsBetween(m.dir, found) >= levelsBetween(top, dir)) {
			dir, top = found, m.dir
		}
	}
	if dir == "" {
		return fmt.Errorf("%s cgroup %s: not visible in any mount", c.controller, name)
	}
	c.own, c.v2, c.dirs = own, v2, dirAndParents(dir, top)
	return nil
}

func (c *cgroup) reset() { c.dirs, c.own = nil, nil }

// dirAndParents returns dir and its parents up to top.
func dirAndParents(dir, top string) []string {
	dirs := []string{dir}
	for dir != top && dir != "." && len(dirs) < maxCgroupDepth {
		dir = path.Dir(dir)
		dirs = append(dirs, dir)
	}
	return dirs
}

// levelsBetween is the number of levels from top to dir.
func levelsBetween(top, dir string) int { return strings.Count(dir, "/") - strings.Count(top, "/") }

// parseCgroup finds the cgroup for a controller in /proc/self/cgroup: in the
// hierarchy of the controller (version 1), otherwise in that of version 2.
func parseCgroup(text []byte, controller string) (name string, v2, ok bool) {
	for line := range strings.Lines(string(text)) {
		id, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		controllers, path, found := strings.Cut(rest, ":")
		if !found || !strings.HasPrefix(path, "/") {
			continue
		}
		if slices.Contains(strings.Split(controllers, ","), controller) {
			return path, false, true
		}
		if id == "0" && controllers == "" {
			name, v2, ok = path, true, true
		}
	}
	return name, v2, ok
}

// mount is a mount of a cgroup hierarchy or of a part of it.
type mount struct {
	root string // the mounted cgroup, as in /proc/self/cgroup
	dir  string // where it is mounted, a name in an fs.FS
}

// parseMounts finds the mounts of a controller in /proc/self/mountinfo, see
// proc_pid_mountinfo(5).
func parseMounts(text []byte, controller string, v2 bool) []mount {
	var mounts []mount
	for line := range strings.Lines(string(text)) {
		if !strings.Contains(line, " - cgroup") {
			continue // a node has many other mounts
		}
		before, after, _ := strings.Cut(line, " - ")
		fields, filesystem := strings.Fields(before), strings.Fields(after)
		if len(fields) < 6 || len(filesystem) < 3 {
			continue
		}
		if v2 && filesystem[0] != "cgroup2" ||
			!v2 && (filesystem[0] != "cgroup" || !slices.Contains(strings.Split(filesystem[2], ","), controller)) {
			continue
		}
		dir := strings.TrimPrefix(unescape(fields[4]), "/")
		if dir == "" {
			dir = "."
		}
		if root := unescape(fields[3]); strings.HasPrefix(root, "/") && fs.ValidPath(dir) {
			mounts = append(mounts, mount{root: root, dir: dir})
		}
	}
	return mounts
}

// unescape replaces the octal escapes (\ooo) of spaces and backslashes in
// mountinfo.
func unescape(text string) string {
	if !strings.Contains(text, `\`) {
		return text
	}
	plain := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+4 <= len(text) {
			if b, err := strconv.ParseUint(text[i+1:i+4], 8, 8); err == nil {
				plain = append(plain, byte(b))
				i += 3
				continue
			}
		}
		plain = append(plain, text[i])
	}
	return string(plain)
}

// cgroupDir returns the directory of a cgroup in this mount, if it is there.
//
// Both paths are relative to the root of the cgroup namespace, and begin with /..
// if they are outside it. They can therefore only be compared, not joined. Even if
// the cgroup is not below the mounted one, the mount may show it at its top under
// another name, for example through a bind mount. Our process is then listed
// there.
func (m mount) cgroupDir(c *cgroup, name string) (dir string, ok bool) {
	below, ok := strings.CutPrefix(name, m.root)
	if ok && (below == "" || below[0] == '/' || strings.HasSuffix(m.root, "/")) {
		dir = m.dir
		below = strings.Trim(below, "/")
		if below != "" {
			dir = strings.TrimPrefix(m.dir+"/"+below, "./")
		}
		// Stat returns an error for names that contain "..".
		if info, err := fs.Stat(c.root, dir); err == nil && info.IsDir() {
			return dir, true
		}
	}
	return m.dir, c.contains(m.dir)
}

// contains reports whether our process is in the cgroup dir.
func (c *cgroup) contains(dir string) bool {
	text, err := c.readFile("proc/self/stat")
	if err != nil {
		return false
	}
	pid, _, _ := strings.Cut(string(text), " ")
	text, err = c.readFile(path.Join(dir, "cgroup.procs"))
	if err != nil || pid == "" {
		return false
	}
	for line := range bytes.Lines(text) {
		if string(bytes.TrimSuffix(line, []byte("\n"))) == pid {
			return true
		}
	}
	return false
}

// pidsSource reads the pids cgroup, which counts processes and threads. The limit per user
// (RLIMIT_NPROC) is ignored, because the kernel does not report its usage.
type pidsSource struct {
	cgroup
	hostLimit uint64 // processes and threads that the machine can have; 0 until it is known
}

// newPidsSource returns a source with a sample for each pids cgroup that limits this
// process. If there is none, the samples are our cgroup and the whole machine.
func newPidsSource(root fs.FS) Source {
	return &pidsSource{cgroup: cgroup{fileReader: fileReader{root: root}, controller: "pids"}}
}

func (p *pidsSource) Read(dst []Sample) ([]Sample, error) {
	if p.hostLimit == 0 {
		p.hostLimit = p.readHostLimit()
	}
	if err := p.locate(); errors.Is(err, errNoController) {
		return p.readHost(dst)
	} else if err != nil {
		return dst, err
	}
	all, err := p.readLevels(dst)
	if err == nil {
		return all, nil
	}
	p.reset() // the process may have been moved
	if p.locate() != nil {
		return dst, err
	}
	return p.readLevels(dst)
}

func (p *pidsSource) readLevels(dst []Sample) ([]Sample, error) {
	all, err := p.appendHierarchySamples(dst, p.readLevel)
	if errors.Is(err, fs.ErrNotExist) { // the root cgroup, which has no pids.max
		return p.readHost(dst)
	}
	if err != nil {
		return dst, err
	}
	if len(all) == len(dst)+1 && all[len(dst)].Limit == 0 {
		return p.readHost(all)
	}
	return all, nil
}

func (p *pidsSource) readLevel(dir string, own bool) (s Sample, err error) {
	s.Limit, err = p.readLimit(dir + "/pids.max")
	if err != nil {
		return s, err
	}
	if p.hostLimit > 0 && s.Limit >= p.hostLimit {
		s.Limit = 0
	}
	if s.Limit == 0 && !own {
		return s, nil
	}
	s.Used, err = p.readNumber(dir + "/pids.current")
	return s, wrapMissingFile(err)
}

// readHost appends the processes and threads of the whole machine.
func (p *pidsSource) readHost(dst []Sample) ([]Sample, error) {
	text, err := p.readFile("proc/loadavg")
	if err != nil {
		return dst, err
	}
	tasks, ok := parseLoadavgTaskCount(text)
	if !ok {
		return dst, fmt.Errorf("proc/loadavg: %w", errFormat)
	}
	return append(dst, Sample{Used: tasks, Limit: p.hostLimit}), nil
}

// readHostLimit returns how many processes and threads the machine can have, 0 if
// that is unknown.
func (p *pidsSource) readHostLimit() uint64 {
	ids, err := p.readLimit("proc/sys/kernel/pid_max")
	if err != nil {
		ids = 0
	}
	threads, err := p.readLimit("proc/sys/kernel/threads-max")
	if err != nil || ids > 0 && ids < threads {
		return ids
	}
	return threads
}

// parseLoadavgTaskCount returns the number of tasks in /proc/loadavg, "… 1/93 10598".
func parseLoadavgTaskCount(text []byte) (uint64, bool) {
	fields := strings.Fields(string(bytes.TrimSuffix(text, []byte("\n"))))
	if len(fields) != 5 {
		return 0, false
	}
	_, tasks, _ := strings.Cut(fields[3], "/")
	return parseNumber([]byte(tasks))
}
