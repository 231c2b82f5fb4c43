//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

type pages = proctable.Range

// process is a held process. This file decides whether it is safe to hibernate, and which of its pages are freed.
type process struct {
	pid, parent int
	mappings    []proctable.Mapping
	workers     []*worker // all threads
	worker      *worker   // frees the pages
	noRing      bool      // checkRing has found that out
	timeouts    []uint64  // see shortenTimeouts
	saved       []pages   // what the file has
	freed       []pages   // the same, joined where nothing is between them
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
	depth := func(p *process) (n int) {
		for ; p != nil && n <= len(all); p = byPID[p.parent] {
			n++
		}
		return n
	}
	slices.SortStableFunc(all, func(a, b *process) int { return depth(b) - depth(a) })
	for _, p := range all {
		kept := append(written, proctable.CommandLine(p.pid)) // ps reads that
		for i := 0; i < len(p.mappings) && err == nil; i++ {
			err = p.selectPages(ctx, p.mappings[i], kept)
		}
	}
	return all, err // a worker may have been used
}

// describe makes a process the subject of err. It has no ID, so that the same reason has the same text after each start.
func describe(pid int, err error) error {
	return fmt.Errorf("its process %q %w", proctable.ReadStatus(pid)["Name"], err)
}

func (p *process) inspect(threads []int) (err error) {
	s := proctable.ReadStatus(p.pid)
	p.parent, _ = strconv.Atoi(s["PPid"])
	if p.mappings, err = proctable.Mappings(p.pid); err != nil {
		return fmt.Errorf("hides its mappings: %w", err)
	}
	links, err := proctable.Descriptors(threads)
	if err != nil {
		return fmt.Errorf("hides its descriptors: %w", err)
	}
	err = step("inspect")
	for _, link := range links {
		err = cmp.Or(err, checkDescriptor(link))
	}
	for _, m := range p.mappings {
		err = cmp.Or(err, checkMapping(m))
	}
	if s["VmLck"] != "0 kB" || s["VmPin"] != "0 kB" {
		return cmp.Or(err, errors.New("has locked or pinned memory"))
	}
	return cmp.Or(err, p.chooseWorker(threads))
}

// harmlessFiles are the kinds of files without a name that never refer to a process's memory. Others are
// io_uring, userfaultfd, KVM, perf events and the buffers of GPUs.
var harmlessFiles = []string{"[eventpoll]", "[eventfd]", "[signalfd]", "[timerfd]", "[pidfd]", "[fanotify]", "inotify"}

// harmlessDevices are the major numbers of /dev/null and its kin, and of terminals.
var harmlessDevices = []uint32{1, 4, 5, 136}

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

func checkMapping(m proctable.Mapping) error {
	switch {
	case strings.HasPrefix(m.Name, "/[aio]"):
		return errors.New("uses Linux AIO, with which the kernel can reach its memory")
	case m.Has("um", "uw", "ui"):
		return errors.New("uses userfaultfd")
	case strings.HasPrefix(m.Name, "anon_inode:") || m.Has("io", "pf", "mm") && !strings.HasPrefix(m.Name, "[v"): // [vdso], [vvar]
		return fmt.Errorf("maps the memory of a device or the kernel: %q", m.Name)
	}
	return nil
}

// selectPages adds to p.saved and p.freed the pages that p has written and shares with nobody, except those in kept.
func (p *process) selectPages(ctx context.Context, m proctable.Mapping, kept []pages) error {
	// Shared memory, huge pages, shadow stacks, and pages that are tagged, sealed or may be dropped are never freed.
	shared, fixed := m.Has("sh"), m.Has("sh", "ms", "ht", "ss", "mt", "sl", "dp")
	if !m.Has("rd") || !m.Has("wr") || !m.Written && !m.Has("sh", "ht") || shared && m.OnDisk() { // nothing to free, and no io_uring
		return nil
	}
	joins := false // nothing that must stay has come since the last page that is freed
	return proctable.EachPage(ctx, p.pid, m, func(page pages, state proctable.PageState) error {
		stays := fixed || slices.ContainsFunc(kept, page.Overlaps)
		if state == proctable.Private && !stays {
			p.saved, p.freed, joins = proctable.Extend(p.saved, page, false), proctable.Extend(p.freed, page, joins), true
		} else if stays || state != proctable.Untouched { // which has the same content after madvise
			joins = false
		}
		if !p.noRing && (state == proctable.Private || state == proctable.Shared && shared) {
			return p.checkRing(page)
		}
		return nil
	})
}
