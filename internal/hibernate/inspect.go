//go:build linux && (amd64 || arm64)

package hibernate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Whether a held process is safe to hibernate.

// process is a held process.
type process struct {
	pid, parent int
	leftPending uint64 // signals that it has blocked, and not taken
	mappings    []mapping
	worker      worker
	timeouts    []uint64 // see shortenTimeouts
	saved       []pages  // what the file has
	freed       []pages  // the same, joined where nothing is between them
}

// inspectAll returns the processes, each before its parent, and knows which of their pages may be freed.
func inspectAll(ctx context.Context, t tracer) (all []*process, err error) {
	byPID := map[int]*process{}
	var written []pages
	for _, pid := range t.pids() {
		p := &process{pid: pid}
		if err := p.inspect(t.threads(pid)); err != nil {
			return nil, describe(pid, err)
		}
		all, byPID[pid], written = append(all, p), p, append(written, p.worker.rseq) // of all, which may share their memory
	}
	for _, p := range all {
		if err := p.selectPages(ctx, append(p.commandLine(), written...)); err != nil {
			return nil, err
		}
	}
	depth := func(p *process) (n int) {
		for ; p != nil && n <= len(all); p = byPID[p.parent] {
			n++
		}
		return n
	}
	slices.SortStableFunc(all, func(a, b *process) int { return depth(b) - depth(a) })
	return all, nil
}

func (p *process) inspect(threads []int) (err error) {
	if err := step("inspect"); err != nil {
		return err
	}
	s := readStatus(p.pid)
	p.parent, _ = strconv.Atoi(s["PPid"])
	p.leftPending = s.signals("ShdPnd") & s.signals("SigBlk")
	if err := s.mayTrace(true); err != nil { // it may have changed its user since
		return err
	}
	if err := p.checkDescriptors(threads); err != nil {
		return err
	}
	if p.mappings, err = readMappings(p.pid); err != nil {
		return err
	}
	if s["VmLck"] != "0 kB" || s["VmPin"] != "0 kB" {
		return errors.New("has locked or pinned memory")
	}
	return p.chooseWorker(threads)
}

// harmlessFiles are the kinds of files without a name that never refer to a process's memory. Others are
// io_uring, userfaultfd, KVM, perf events and the buffers of GPUs.
var harmlessFiles = []string{"[eventpoll]", "[eventfd]", "[signalfd]", "[timerfd]", "[pidfd]", "[fanotify]", "inotify"}

// harmlessDevices are the major numbers of /dev/null and its kin, and of terminals.
var harmlessDevices = []uint32{1, 4, 5, 136}

func (p *process) checkDescriptors(threads []int) error {
	var last []os.DirEntry
	for _, tid := range threads { // a thread may have descriptors of its own
		dir := procFile(p.pid, "task/"+strconv.Itoa(tid)+"/fd/")
		entries, err := os.ReadDir(dir)
		if err != nil {
			return fmt.Errorf("hides its descriptors: %w", errors.Unwrap(err))
		}
		if slices.EqualFunc(entries, last, func(a, b os.DirEntry) bool { return a.Name() == b.Name() }) {
			continue
		}
		for _, entry := range entries {
			if err := checkDescriptor(dir + entry.Name()); err != nil {
				return err
			}
		}
		last = entries
	}
	return nil
}

func checkDescriptor(link string) error {
	var file unix.Statx_t
	target, err := os.Readlink(link)
	if kind, unnamed := strings.CutPrefix(target, "anon_inode:"); unnamed && !slices.Contains(harmlessFiles, kind) {
		return fmt.Errorf("uses %s, with which the kernel can reach its memory", strings.Trim(kind, "[]"))
	}
	if err != nil || unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &file) != nil {
		return errors.New("has a descriptor that cannot be examined")
	}
	switch file.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		if !slices.Contains(harmlessDevices, file.Rdev_major) {
			return fmt.Errorf("uses the device %q", target)
		}
	case unix.S_IFSOCK:
		name := make([]byte, 32)
		n, _ := unix.Getxattr(link, "system.sockprotoname", name)
		if protocol := strings.TrimRight(string(name[:max(n, 0)]), "\x00"); protocol == "XDP" || protocol == "RDS" {
			return fmt.Errorf("has a socket of %s, which pins memory", protocol)
		}
	}
	return nil
}

// mapping is an entry of proc_pid_smaps(5).
type mapping struct {
	pages
	name    string
	written bool // it has anonymous pages
	flags   []string
}

func (m *mapping) has(flags ...string) bool {
	return slices.ContainsFunc(flags, func(flag string) bool { return slices.Contains(m.flags, flag) })
}

func readMappings(pid int) (all []mapping, err error) {
	text, err := os.ReadFile(procFile(pid, "smaps"))
	if err != nil {
		return nil, fmt.Errorf("hides its mappings: %w", errors.Unwrap(err))
	}
	var m mapping
	for line := range strings.Lines(string(text)) {
		switch f := strings.Fields(line); {
		case len(f) >= 5 && !strings.HasSuffix(f[0], ":"):
			m = mapping{name: strings.Join(f[5:], " ")}
			if _, err := fmt.Sscanf(f[0], "%x-%x", &m.start, &m.end); err != nil {
				return nil, fmt.Errorf("has a mapping that cannot be read: %w", err)
			}
		case len(f) >= 2 && f[0] == "Anonymous:":
			m.written = f[1] != "0"
		case len(f) >= 1 && f[0] == "VmFlags:":
			m.flags = f[1:]
			m.code = m.has("ex")
			if err := m.check(); err != nil {
				return nil, err
			}
			all = append(all, m)
		}
	}
	return all, nil
}

func (m *mapping) check() error {
	switch {
	case strings.HasPrefix(m.name, "/[aio]"):
		return errors.New("uses Linux AIO, with which the kernel can reach its memory")
	case m.has("um", "uw", "ui"):
		return errors.New("uses userfaultfd")
	case m.has("lo"):
		return errors.New("has locked memory")
	case strings.HasPrefix(m.name, "anon_inode:") || m.has("io", "pf", "mm") && !strings.HasPrefix(m.name, "[v"): // [vdso], [vvar]
		return fmt.Errorf("maps the memory of a device or the kernel: %q", m.name)
	}
	return nil
}
