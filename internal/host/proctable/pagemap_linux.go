package proctable

import (
	"context"
	"encoding/binary"
	"os"
)

// PageState says where the content of a page is.
type PageState int

// The values of PageState.
const (
	Untouched PageState = iota // in its file, or it has only zeros
	Private                    // in memory that the process has written, and shares with nobody
	Shared                     // in memory of a file, or of a shared mapping
	Elsewhere                  // shared since a fork, in swap, on its way there, or a guard
)

// stateOf converts an entry of proc_pid_pagemap(5).
func stateOf(entry uint64) PageState {
	const present, swapped, ofFile, exclusive = 1 << 63, 1 << 62, 1 << 61, 1 << 56
	switch {
	case entry&(present|swapped) == 0:
		return Untouched
	case entry&(swapped|ofFile|exclusive) == exclusive:
		return Private
	case entry&(swapped|ofFile) == ofFile:
		return Shared
	}
	return Elsewhere
}

// EachPage calls do for the pages of a mapping, until that fails or ctx ends.
func EachPage(ctx context.Context, pid int, m Mapping, do func(Range, PageState) error) error {
	pagemap, err := os.Open(File(pid, "pagemap"))
	if err != nil {
		return err
	}
	defer pagemap.Close()
	size, code := uint64(os.Getpagesize()), m.Has("ex")
	buffer := make([]byte, min(32<<10, (m.End-m.Start)/size*8))
	for at := m.Start; at < m.End && ctx.Err() == nil; {
		entries := buffer[:min(uint64(len(buffer)), (m.End-at)/size*8)]
		if _, err := pagemap.ReadAt(entries, int64(at/size*8)); err != nil {
			return err
		}
		for ; len(entries) > 0; at, entries = at+size, entries[8:] {
			if err := do(Range{at, at + size, code}, stateOf(binary.NativeEndian.Uint64(entries))); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}
