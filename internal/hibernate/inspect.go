//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/proctable"
)

type pages = proctable.Range

// process is a held process. This file decides whether it is safe to hibernate, and which of its pages are freed.
type process struct {
	pid, parent int
	mappings    []proctable.Mapping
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
		if err := p.selectPages(ctx, append(written, proctable.CommandLine(p.pid))); err != nil { // ps reads that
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
	err = cmp.Or(step("inspect"), checkDescriptors(threads))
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

func checkDescriptors(threads []int) error {
	var last []os.DirEntry
	for _, tid := range threads { // a thread may have descriptors of its own
		dir := proctable.File(tid, "fd/")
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

// hasRing reports whether a page begins like the two queues of an io_uring. A program can have those in its own memory
// and without a descriptor, and then nothing in /proc shows them. Two queues of one entry would look like any data.
func hasRing(data []byte) bool {
	isQueue := func(head, tail, mask, size uint32) bool { return size == mask+1 && size&mask == 0 && tail-head <= size }
	return slices.ContainsFunc(slices.Collect(slices.Chunk(data, os.Getpagesize())), func(page []byte) bool {
		w := (*[11]uint32)(unsafe.Pointer(&page[0])) // struct io_rings, up to the flags of both queues
		return isQueue(w[0], w[1], w[4], w[6]) && isQueue(w[2], w[3], w[5], w[7]) && 0 < w[6] && max(w[6], 2) <= w[7] && w[7] <= 1<<16 && w[9] < 8 && w[10] < 2
	})
}

// selectPages sets p.saved and p.freed. It takes the pages that p has written and shares with nobody, except those in kept.
func (p *process) selectPages(ctx context.Context, kept []pages) error {
	// The bits of an entry of proc_pid_pagemap(5). A page in swap, on its way elsewhere, or a guard counts as swapped.
	const present, swapped, ofFile, exclusive = 1 << 63, 1 << 62, 1 << 61, 1 << 56
	pageSize := uint64(os.Getpagesize())
	pagemap, err := os.Open(proctable.File(p.pid, "pagemap"))
	if err != nil {
		return err
	}
	defer pagemap.Close()
	buffer := make([]byte, 32<<10)
	for _, m := range p.mappings {
		// Not shared memory, huge pages, shadow stacks, or pages that are tagged, sealed or may be dropped.
		if !m.Written || !m.Has("rd") || !m.Has("wr") || m.Has("sh", "ms", "ht", "ss", "mt", "sl", "dp") {
			continue
		}
		entries, code := []byte(nil), m.Has("ex")
		joins := false // nothing that must stay has come since the last page that is freed
		for at := m.Start; at < m.End && ctx.Err() == nil; at, entries = at+pageSize, entries[8:] {
			if len(entries) == 0 {
				entries = buffer[:min(uint64(len(buffer)), (m.End-at)/pageSize*8)]
				if _, err := pagemap.ReadAt(entries, int64(at/pageSize*8)); err != nil {
					return err
				}
			}
			switch entry, page := binary.NativeEndian.Uint64(entries), (pages{Start: at, End: at + pageSize, Code: code}); {
			case slices.ContainsFunc(kept, func(k pages) bool { return k.Start < page.End && at < k.End }):
				joins = false
			case entry&(present|swapped) == 0: // it has the same content after madvise
			case entry&(swapped|ofFile|exclusive) != exclusive:
				joins = false
			default:
				p.saved, p.freed, joins = extend(p.saved, page, false), extend(p.freed, page, joins), true
			}
		}
	}
	return ctx.Err()
}

// extend adds r to list, as a part of the last entry if it follows that directly, or across a gap.
func extend(list []pages, r pages, acrossGap bool) []pages {
	if n := len(list) - 1; n >= 0 && list[n].Code == r.Code && (list[n].End == r.Start || acrossGap) {
		list[n].End = r.End
		return list
	}
	return append(list, r)
}
