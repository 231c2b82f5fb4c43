//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/host/proctable"
)

// process is a held process. This file decides whether it is safe to hibernate, and which of its pages are freed.
type process struct {
	pid, parent int
	mappings    []proctable.Mapping
	workers     []*syscallThread // all threads
	worker      *syscallThread   // frees the pages
	noRing      bool             // checkIOUring has found that out
	timeouts    []uint64         // see subtractPauseFromTimeouts
	saved       []pageRange      // what the file has
	freed       []pageRange      // the same, joined where nothing is between them

	getsHugePages   bool    // in a mapping with saved pages
	hugePageSetting *uint64 // its own, if suspendHugePages has changed that
}

// inspectAll returns the processes, each before its parent, and knows which of their pages may be freed.
func inspectAll(ctx context.Context, t tracer) ([]*process, error) {
	var all []*process
	var written []pageRange // of all, which may share their memory
	for _, pid := range t.pids() {
		p := &process{pid: pid}
		if err := p.inspect(t.threads(pid)); err != nil {
			return nil, processError(pid, err)
		}
		all = append(all, p)
		written = append(written, p.worker.rseq)
	}
	sortChildrenFirst(all)
	for _, p := range all {
		kept := append(written, commandLineRange(p.pid)) // ps reads that
		for _, m := range p.mappings {
			if err := p.selectPagesToSave(ctx, m, kept); err != nil {
				return all, err // a worker may have been used
			}
		}
	}
	return all, nil
}

func sortChildrenFirst(all []*process) {
	byPID := map[int]*process{}
	for _, p := range all {
		byPID[p.pid] = p
	}
	depth := func(p *process) (n int) {
		for p != nil && n <= len(all) {
			p = byPID[p.parent]
			n++
		}
		return n
	}
	slices.SortStableFunc(all, func(a, b *process) int { return depth(b) - depth(a) })
}

// processError makes a process the subject of err. It has no ID, so that the same reason has the same text after each start.
func processError(pid int, err error) error {
	return fmt.Errorf("its process %q %w", proctable.ReadStatus(pid)["Name"], err)
}

func (p *process) inspect(threads []int) (err error) {
	s := proctable.ReadStatus(p.pid)
	p.parent, _ = strconv.Atoi(s["PPid"])
	p.mappings, err = proctable.Mappings(p.pid)
	if err != nil {
		return fmt.Errorf("hides its mappings: %w", err)
	}
	links, err := descriptorLinks(threads)
	if err != nil {
		return fmt.Errorf("hides its descriptors: %w", err)
	}
	results := []error{testHookStep("inspect")} // the first failure is reported
	for _, link := range links {
		results = append(results, checkDescriptor(link))
	}
	for _, m := range p.mappings {
		results = append(results, checkMapping(m))
	}
	refusal := cmp.Or(results...)
	if s["VmLck"] != "0 kB" || s["VmPin"] != "0 kB" {
		return cmp.Or(refusal, errors.New("has locked or pinned memory"))
	}
	err = p.chooseSyscallThread(threads)
	return cmp.Or(refusal, err)
}

func checkMapping(m proctable.Mapping) error {
	switch {
	case strings.HasPrefix(m.Name, "/[aio]"):
		return errors.New("uses Linux AIO, with which the kernel can reach its memory")
	case m.Name == ioUringName:
		return ErrIOUring
	case m.HasAnyFlag("um", "uw", "ui"):
		return errors.New("uses userfaultfd")
	case strings.HasPrefix(m.Name, "anon_inode:") || m.HasAnyFlag("io", "pf", "mm") && !strings.HasPrefix(m.Name, "[v"): // [vdso], [vvar]
		return fmt.Errorf("maps the memory of a device or the kernel: %q", m.Name)
	}
	return nil
}

// selectPagesToSave adds to p.saved and p.freed the pages that p has written and shares with nobody, except those in kept.
func (p *process) selectPagesToSave(ctx context.Context, m proctable.Mapping, kept []pageRange) error {
	shared := m.HasAnyFlag("sh")
	writable := m.HasAnyFlag("rd") && m.HasAnyFlag("wr")
	mayHaveData := m.Written || m.HasAnyFlag("sh", "ht")
	if !writable || !mayHaveData || shared && m.OnDisk() { // nothing to free, and no io_uring
		return nil
	}
	// Shared memory, huge pages, shadow stacks, and pages that are tagged, sealed or may be dropped are never freed.
	fixed := m.HasAnyFlag("sh", "ms", "ht", "ss", "mt", "sl", "dp")
	joins := false // nothing that must stay has come since the last page that is freed
	return eachPage(ctx, p.pid, m, func(page pageRange, state pageState) error {
		stays := fixed || slices.ContainsFunc(kept, page.overlaps)
		switch {
		case stays:
			joins = false
		case state == pagePrivate:
			p.saved = appendRange(p.saved, page, false)
			p.freed = appendRange(p.freed, page, joins)
			p.getsHugePages = p.getsHugePages || m.HugePages
			joins = true
		case state == pageUntouched: // has the same content after madvise
		default:
			joins = false
		}
		mayBeRing := state == pagePrivate || state == pageShared && shared
		if mayBeRing && !p.noRing {
			return p.checkIOUring(page)
		}
		return nil
	})
}
