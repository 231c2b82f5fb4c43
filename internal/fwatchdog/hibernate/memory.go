//go:build linux && (amd64 || arm64)

package hibernate

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// pageRange is a range of addresses in another process.
type pageRange struct {
	start, end uint64
	code       bool // it is executable
}

// size is in bytes.
func (r pageRange) size() uint64 { return r.end - r.start }

// subrange returns the range between two offsets in r.
func (r pageRange) subrange(from, to uint64) pageRange {
	return pageRange{r.start + from, r.start + to, r.code}
}

// overlaps reports whether the ranges have an address in common.
func (r pageRange) overlaps(other pageRange) bool { return r.start < other.end && other.start < r.end }

// appendRange adds r to list, as a part of the last entry if it follows that directly, or across a gap.
func appendRange(list []pageRange, r pageRange, acrossGap bool) []pageRange {
	n := len(list) - 1
	if n >= 0 && list[n].code == r.code && (list[n].end == r.start || acrossGap) {
		list[n].end = r.end
		return list
	}
	return append(list, r)
}

// readMemory fills buffer from the ranges, whose sizes add up to its length.
func readMemory(pid int, buffer []byte, from ...pageRange) error {
	return copyMemory(unix.ProcessVMReadv, pid, buffer, from)
}

// readWord returns the 8 bytes at an address.
func readWord(pid int, at uint64) (uint64, error) {
	var b [8]byte
	err := readMemory(pid, b[:], pageRange{start: at, end: at + 8})
	return binary.NativeEndian.Uint64(b[:]), err
}

// writeMemory is the reverse of readMemory. The ranges are all code, or none is.
func writeMemory(pid int, buffer []byte, to ...pageRange) error {
	if !to[0].code {
		return copyMemory(unix.ProcessVMWritev, pid, buffer, to)
	}
	// Only this slower way updates the instruction cache of an ARM processor.
	memory, err := os.OpenFile(proctable.ProcPath(pid, "mem"), os.O_WRONLY, 0)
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

func copyMemory(move func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), pid int, buffer []byte, ranges []pageRange) error {
	local := unix.Iovec{Base: &buffer[0]}
	local.SetLen(len(buffer))
	remote := make([]unix.RemoteIovec, len(ranges))
	for i, r := range ranges {
		remote[i] = unix.RemoteIovec{Base: uintptr(r.start), Len: int(r.size())}
	}
	n, err := move(pid, []unix.Iovec{local}, remote, 0)
	if err == nil && n != len(buffer) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// commandLineRange returns where a process has its arguments and its environment.
func commandLineRange(pid int) (r pageRange) {
	const argStart, envEnd = 48 - 3, 51 - 3 // see proc_pid_stat(5)
	stat, _ := os.ReadFile(proctable.ProcPath(pid, "stat"))
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	fields := strings.Fields(string(afterName))
	if len(fields) > envEnd {
		r.start, _ = strconv.ParseUint(fields[argStart], 10, 64)
		r.end, _ = strconv.ParseUint(fields[envEnd], 10, 64)
	}
	return r
}

// proportionalMemory returns the bytes of a process's anonymous and shared memory. Each page is divided among its users.
func proportionalMemory(pid int) (share int64) {
	rollup, _ := os.ReadFile(proctable.ProcPath(pid, "smaps_rollup"))
	for line := range strings.Lines(string(rollup)) {
		fields := strings.Fields(line)
		if len(fields) > 1 && (fields[0] == "Pss_Anon:" || fields[0] == "Pss_Shmem:") {
			kiB, _ := strconv.ParseInt(fields[1], 10, 64)
			share += kiB << 10
		}
	}
	return share
}
