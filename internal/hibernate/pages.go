//go:build linux && (amd64 || arm64)

package hibernate

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Which pages are freed, and how they are copied.

var pageSize = uint64(os.Getpagesize())

// pages is a range of addresses in another process.
type pages struct {
	start, end uint64
	code       bool // they are executable
}

func (r pages) size() uint64 { return r.end - r.start }

// commandLine returns where the arguments and the environment are, which ps reads.
func (p *process) commandLine() (kept []pages) {
	const argStart, envEnd = 48 - 3, 51 - 3
	if fields := statFields(procFile(p.pid, "stat")); len(fields) > envEnd {
		start, _ := strconv.ParseUint(fields[argStart], 10, 64)
		end, _ := strconv.ParseUint(fields[envEnd], 10, 64)
		kept = append(kept, pages{start: start, end: end})
	}
	return kept
}

// selectPages sets p.saved and p.freed. It takes the pages that p has written and shares with nobody, except those in kept.
func (p *process) selectPages(ctx context.Context, kept []pages) error {
	// The bits of an entry of proc_pid_pagemap(5). A page in swap, on its way elsewhere, or a guard counts as swapped.
	const present, swapped, ofFile, exclusive = 1 << 63, 1 << 62, 1 << 61, 1 << 56
	pagemap, err := os.Open(procFile(p.pid, "pagemap"))
	if err != nil {
		return err
	}
	defer pagemap.Close()
	buffer := make([]byte, 32<<10)
	for _, m := range p.mappings {
		// Not shared memory, huge pages, shadow stacks, or pages that are tagged, sealed or may be dropped.
		if !m.written || !m.has("rd") || !m.has("wr") || m.has("sh", "ms", "ht", "ss", "mt", "sl", "dp") {
			continue
		}
		var entries []byte
		joins := false // nothing that must stay has come since the last page that is freed
		for at := m.start; at < m.end && ctx.Err() == nil; at, entries = at+pageSize, entries[8:] {
			if len(entries) == 0 {
				entries = buffer[:min(uint64(len(buffer)), (m.end-at)/pageSize*8)]
				if _, err := pagemap.ReadAt(entries, int64(at/pageSize*8)); err != nil {
					return fmt.Errorf("%w: %v", errChanged, err)
				}
			}
			switch entry, page := binary.NativeEndian.Uint64(entries), (pages{at, at + pageSize, m.code}); {
			case slices.ContainsFunc(kept, func(k pages) bool { return k.start < page.end && at < k.end }):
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
	if n := len(list) - 1; n >= 0 && list[n].code == r.code && (list[n].end == r.start || acrossGap) {
		list[n].end = r.end
		return list
	}
	return append(list, r)
}

// readMemory fills buffer from the ranges, whose sizes add up to its length.
func readMemory(pid int, buffer []byte, from ...pages) error {
	return transfer(unix.ProcessVMReadv, pid, buffer, from)
}

// writeMemory is the reverse of readMemory. The ranges are all code, or none is.
func writeMemory(pid int, buffer []byte, to ...pages) error {
	if !to[0].code {
		return transfer(unix.ProcessVMWritev, pid, buffer, to)
	}
	// Only this slower way updates the instruction cache of an ARM processor.
	memory, err := os.OpenFile(procFile(pid, "mem"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer memory.Close()
	for _, r := range to {
		if _, err := memory.WriteAt(buffer[:r.size()], int64(r.start)); err != nil {
			return err
		}
		buffer = buffer[r.size():]
	}
	return nil
}

func transfer(call func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), pid int, buffer []byte, ranges []pages) error {
	remote := make([]unix.RemoteIovec, len(ranges))
	for i, r := range ranges {
		remote[i] = unix.RemoteIovec{Base: uintptr(r.start), Len: int(r.size())}
	}
	n, err := call(pid, []unix.Iovec{{Base: &buffer[0], Len: uint64(len(buffer))}}, remote, 0)
	if err == nil && n != len(buffer) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// word returns the 8 bytes at an address.
func (p *process) word(at uint64) (uint64, error) {
	var b [8]byte
	err := readMemory(p.pid, b[:], pages{start: at, end: at + 8})
	return binary.NativeEndian.Uint64(b[:]), err
}
