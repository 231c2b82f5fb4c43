//go:build linux && (amd64 || arm64)

package hibernate

import (
	"context"
	"encoding/binary"
	"os"
	"slices"

	"github.com/weir-run/weir/internal/host/proctable"
)

// pageState says where the content of a page is.
type pageState int

// The values of pageState.
const (
	pageUntouched    pageState = iota // in its file, or it has only zeros
	pagePrivate                       // in memory that the process has written, and shares with nobody
	pageShared                        // in memory of a file, or of a shared mapping
	pageCOWOrSwapped                  // shared since a fork, in swap, on its way there, or a guard
)

// pageStateOf converts an entry of proc_pid_pagemap(5).
func pageStateOf(entry uint64) pageState {
	const (
		present   = 1 << 63
		swapped   = 1 << 62
		ofFile    = 1 << 61
		exclusive = 1 << 56
	)
	switch {
	case entry&(present|swapped) == 0:
		return pageUntouched
	case entry&(swapped|ofFile|exclusive) == exclusive:
		return pagePrivate
	case entry&(swapped|ofFile) == ofFile:
		return pageShared
	}
	return pageCOWOrSwapped
}

// eachPage calls do for the pages of a mapping, until that fails or ctx ends.
func eachPage(ctx context.Context, pid int, m proctable.Mapping, do func(pageRange, pageState) error) error {
	pagemap, err := os.Open(proctable.ProcPath(pid, "pagemap"))
	if err != nil {
		return err
	}
	defer pagemap.Close()
	const entrySize = 8
	size := uint64(os.Getpagesize())
	code := m.HasAnyFlag("ex")
	buffer := make([]byte, min(32<<10, (m.End-m.Start)/size*entrySize))
	for at := m.Start; at < m.End && ctx.Err() == nil; {
		entries := buffer[:min(uint64(len(buffer)), (m.End-at)/size*entrySize)]
		if _, err := pagemap.ReadAt(entries, int64(at/size*entrySize)); err != nil {
			return err
		}
		for entry := range slices.Chunk(entries, entrySize) {
			state := pageStateOf(binary.NativeEndian.Uint64(entry))
			if err := do(pageRange{at, at + size, code}, state); err != nil {
				return err
			}
			at += size
		}
	}
	return ctx.Err()
}
