// Package cgroup runs a program in its own cgroups with limits for memory, processes and
// CPU, for tests and measurements that need limits of the kernel. It supports cgroup v1
// and v2, and requires root.
package cgroup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
)

// ErrUnavailable is returned by New if cgroups cannot be created: without root, or if a
// controller is not delegated to this process.
var ErrUnavailable = errors.New("cgroups are not available")

// Limits of a Group. 0 means no limit.
type Limits struct {
	// Memory is in bytes. Swap is disabled.
	Memory int64
	// MemoryHigh is the usage in bytes above which the kernel throttles the processes. It
	// requires cgroup v2. Swap is disabled.
	MemoryHigh int64
	// OOMGroup makes an OOM kill end all processes, as in a container of Kubernetes. It requires cgroup v2 and Memory.
	OOMGroup bool
	// Pids is the number of processes and threads.
	Pids int
	// CPU is a number of processors, such as 0.2.
	CPU float64
}

// Group consists of one cgroup for each limited resource. On cgroup v2, they share one.
type Group struct {
	memory, pids, cpu *cgroup
	cgroups           []*cgroup
	// cleaner is a process that kills the processes in the cgroups and removes them when
	// release is closed, which also happens when this process is killed.
	cleaner *exec.Cmd
	release io.Closer
}

// cgroup is a single cgroup, in one hierarchy.
type cgroup struct {
	dir string
	v2  bool
}

var serial atomic.Int64

// New creates cgroups below that of this process, or on cgroup v2 at the top of the
// hierarchy. The caller must call Close.
func New(l Limits) (*Group, error) {
	if os.Geteuid() != 0 {
		return nil, fmt.Errorf("%w: not root", ErrUnavailable)
	}
	c := &Group{}
	name := fmt.Sprintf("weir-%d-%d", os.Getpid(), serial.Add(1))
	var err error
	if l.Memory > 0 || l.MemoryHigh > 0 {
		c.memory, err = c.add("memory", name)
		if err != nil {
			return nil, err
		}
	}
	if l.Pids > 0 {
		c.pids, err = c.add("pids", name)
		if err != nil {
			return nil, err
		}
	}
	if l.CPU > 0 {
		c.cpu, err = c.add("cpu", name)
		if err != nil {
			return nil, err
		}
	}
	if err := c.startCleaner(); err != nil {
		return nil, err
	}
	if err := c.create(l); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// add adds the cgroup for a controller. Controllers of the same hierarchy share one.
func (c *Group) add(controller, name string) (*cgroup, error) {
	parent, v2, err := parentOf(controller)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(parent, name)
	for _, g := range c.cgroups {
		if g.dir == dir {
			return g, nil
		}
	}
	g := &cgroup{dir: dir, v2: v2}
	c.cgroups = append(c.cgroups, g)
	return g, nil
}

func (c *Group) create(l Limits) error {
	for _, g := range c.cgroups {
		if err := os.Mkdir(g.dir, 0o755); err != nil {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	if l.Memory > 0 {
		if err := c.SetMemory(l.Memory); err != nil {
			return err
		}
	}
	if l.MemoryHigh > 0 {
		high := c.memory.write("memory.high", strconv.FormatInt(l.MemoryHigh, 10))
		if err := errors.Join(high, optional(c.memory.write("memory.swap.max", "0"))); err != nil {
			return err
		}
	}
	if l.OOMGroup {
		if err := c.memory.write("memory.oom.group", "1"); err != nil {
			return err
		}
	}
	if l.Pids > 0 {
		if err := c.SetPids(l.Pids); err != nil {
			return err
		}
	}
	if l.CPU > 0 {
		return c.cpu.limitCPU(l.CPU)
	}
	return nil
}

// clean is the script of the cleaner.
const clean = `read -r _
for dir; do
	tries=0
	while [ -d "$dir" ] && [ $tries -lt 500 ]; do
		for pid in $(cat "$dir/cgroup.procs"); do kill -9 "$pid"; done
		rmdir "$dir" || sleep 0.02
		tries=$((tries + 1))
	done
done 2>/dev/null`

func (c *Group) startCleaner() error {
	args := []string{"-c", clean, "sh"}
	for _, g := range c.cgroups {
		args = append(args, g.dir)
	}
	c.cleaner = exec.Command("/bin/sh", args...)
	c.cleaner.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // not interrupted from the terminal
	in, err := c.cleaner.StdinPipe()
	if err != nil {
		return err
	}
	c.release = in
	return c.cleaner.Start()
}

// Close kills the processes in the cgroups and removes them.
func (c *Group) Close() error {
	c.release.Close()
	if err := c.cleaner.Wait(); err != nil {
		return fmt.Errorf("remove cgroups: %w", err)
	}
	for _, g := range c.cgroups {
		if _, err := os.Stat(g.dir); err == nil {
			return fmt.Errorf("cgroup %s was not removed", g.dir)
		}
	}
	return nil
}

// enter moves the shell into the cgroups and replaces it with the program.
const enter = `while [ "$1" != -- ]; do echo 0 >"$1" || exit 125; shift; done; shift; exec "$@"`

// Command is exec.Command for a program that runs in the cgroups from its first
// instruction, like all its children. The pid is that of the program.
func (c *Group) Command(program string, args ...string) *exec.Cmd {
	argv := c.Argv(append([]string{program}, args...)...)
	return exec.Command(argv[0], argv[1:]...)
}

// Argv returns a command line that runs argv in the cgroups.
func (c *Group) Argv(argv ...string) []string {
	all := []string{"/bin/sh", "-c", enter, "sh"}
	for _, g := range c.cgroups {
		all = append(all, filepath.Join(g.dir, "cgroup.procs"))
	}
	return append(append(all, "--"), argv...)
}

// SetMemory changes the memory limit, in bytes.
func (c *Group) SetMemory(bytes int64) error {
	text := strconv.FormatInt(bytes, 10)
	if c.memory.v2 {
		if err := c.memory.write("memory.max", text); err != nil {
			return err
		}
		return optional(c.memory.write("memory.swap.max", "0"))
	}
	// The limit including swap must never be below the one without.
	both := []string{"memory.limit_in_bytes", "memory.memsw.limit_in_bytes"}
	if old, err := c.memory.number(both[0]); err == nil && bytes > old {
		both[0], both[1] = both[1], both[0]
	}
	for _, file := range both {
		if err := optional(c.memory.write(file, text)); err != nil {
			return err
		}
	}
	return nil
}

// optional ignores the error for a file that this kernel does not have.
func optional(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// SetPids changes the maximum number of processes and threads.
func (c *Group) SetPids(n int) error { return c.pids.write("pids.max", strconv.Itoa(n)) }

// limitCPU sets the CPU quota.
func (g *cgroup) limitCPU(processors float64) error {
	const period = 100_000 // microseconds, the kernel's default
	quota := strconv.Itoa(int(processors * period))
	if g.v2 {
		return g.write("cpu.max", quota+" "+strconv.Itoa(period))
	}
	return errors.Join(g.write("cpu.cfs_period_us", strconv.Itoa(period)), g.write("cpu.cfs_quota_us", quota))
}

// Memory returns the current usage in bytes, including the page cache, as the kernel
// compares it with the limit.
func (c *Group) Memory() (int64, error) {
	return c.memory.either("memory.usage_in_bytes", "memory.current")
}

// Peak returns the highest usage so far. For v2 it requires Linux 5.19.
func (c *Group) Peak() (int64, error) {
	return c.memory.either("memory.max_usage_in_bytes", "memory.peak")
}

// OOMKills returns the number of out-of-memory kills.
func (c *Group) OOMKills() (int, error) {
	file := "memory.oom_control"
	if c.memory.v2 {
		file = "memory.events"
	}
	text, err := os.ReadFile(filepath.Join(c.memory.dir, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if n, ok := strings.CutPrefix(line, "oom_kill "); ok {
			return strconv.Atoi(strings.TrimSpace(n))
		}
	}
	return 0, fmt.Errorf("no oom_kill in %s", file)
}

// Pids returns the number of processes and threads.
func (c *Group) Pids() (int64, error) { return c.pids.number("pids.current") }

// Processes returns the pids of the processes.
func (c *Group) Processes() ([]int, error) {
	text, err := os.ReadFile(filepath.Join(c.cgroups[0].dir, "cgroup.procs"))
	if err != nil {
		return nil, err
	}
	var pids []int
	for field := range strings.FieldsSeq(string(text)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

func (g *cgroup) either(v1, v2 string) (int64, error) {
	if g.v2 {
		return g.number(v2)
	}
	return g.number(v1)
}

func (g *cgroup) number(file string) (int64, error) {
	text, err := os.ReadFile(filepath.Join(g.dir, file))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
}

// write writes to an existing file.
func (g *cgroup) write(file, text string) error {
	f, err := os.OpenFile(filepath.Join(g.dir, file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// parentOf returns the directory in which a cgroup with the controller can be created.
func parentOf(controller string) (dir string, v2 bool, err error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", false, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return "", false, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	mount, dir, v2, ok := locate(string(own), string(mounts), controller)
	if !ok {
		return "", false, fmt.Errorf("%w: no %s controller is mounted", ErrUnavailable, controller)
	}
	if !v2 {
		return dir, false, nil
	}
	// Except for the root, a cgroup with processes cannot pass the memory controller on to
	// its children. It can pass on the others, but its children then accept no process.
	control := filepath.Join(mount, "cgroup.subtree_control")
	for _, name := range []string{"memory", controller} {
		if err := os.WriteFile(control, []byte("+"+name), 0); err != nil {
			return "", false, fmt.Errorf("%w: the %s controller is not delegated to this process: %w", ErrUnavailable, name, err)
		}
	}
	return mount, true, nil
}

// locate returns the cgroup of this process for a controller, and the mount point of the
// hierarchy. own and mounts are the contents of /proc/self/cgroup and
// /proc/self/mountinfo.
func locate(own, mounts, controller string) (mount, dir string, v2, ok bool) {
	path, unified := "", ""
	for line := range strings.Lines(own) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 {
			continue
		}
		if f[1] == "" {
			unified = f[2]
		} else if slices.Contains(strings.Split(f[1], ","), controller) {
			path = f[2]
		}
	}
	v2 = path == ""
	if v2 {
		path = unified
	}
	for line := range strings.Lines(mounts) {
		before, after, found := strings.Cut(line, " - ")
		f, fs := strings.Fields(before), strings.Fields(after)
		if !found || len(f) < 5 || len(fs) < 3 || path == "" {
			continue
		}
		if v2 && fs[0] != "cgroup2" || !v2 && (fs[0] != "cgroup" || !slices.Contains(strings.Split(fs[2], ","), controller)) {
			continue
		}
		below, inside := strings.CutPrefix(path+"/", strings.TrimSuffix(f[3], "/")+"/")
		if !inside {
			below = "" // this cgroup, or one above it, is mounted under another name
		}
		return f[4], filepath.Join(f[4], below), v2, true
	}
	return "", "", false, false
}
