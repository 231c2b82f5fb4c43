package proctable

import (
	"encoding/binary"
	"io"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Range is a range of addresses in another process.
type Range struct {
	Start, End uint64
	Code       bool // it is executable
}

// Size is in bytes.
func (r Range) Size() uint64 { return r.End - r.Start }

// Part returns the range between two offsets in r.
func (r Range) Part(from, to uint64) Range { return Range{r.Start + from, r.Start + to, r.Code} }

// Overlaps reports whether the ranges have an address in common.
func (r Range) Overlaps(other Range) bool { return r.Start < other.End && other.Start < r.End }

// Extend adds r to list, as a part of the last entry if it follows that directly, or across a gap.
func Extend(list []Range, r Range, acrossGap bool) []Range {
	if n := len(list) - 1; n >= 0 && list[n].Code == r.Code && (list[n].End == r.Start || acrossGap) {
		list[n].End = r.End
		return list
	}
	return append(list, r)
}

// ReadMemory fills buffer from the ranges, whose sizes add up to its length.
func ReadMemory(pid int, buffer []byte, from ...Range) error {
	return transfer(unix.ProcessVMReadv, pid, buffer, from)
}

// ReadWord returns the 8 bytes at an address.
func ReadWord(pid int, at uint64) (uint64, error) {
	var b [8]byte
	err := ReadMemory(pid, b[:], Range{Start: at, End: at + 8})
	return binary.NativeEndian.Uint64(b[:]), err
}

// WriteMemory is the reverse of ReadMemory. The ranges are all Code, or none is.
func WriteMemory(pid int, buffer []byte, to ...Range) error {
	if !to[0].Code {
		return transfer(unix.ProcessVMWritev, pid, buffer, to)
	}
	// Only this slower way updates the instruction cache of an ARM processor.
	memory, err := os.OpenFile(File(pid, "mem"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer memory.Close()
	for _, r := range to {
		if _, err := memory.WriteAt(buffer[:r.Size()], int64(r.Start)); err != nil {
			return err
		}
		buffer = buffer[r.Size():]
	}
	return nil
}

func transfer(call func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), pid int, buffer []byte, ranges []Range) error {
	local, remote := unix.Iovec{Base: &buffer[0]}, make([]unix.RemoteIovec, len(ranges))
	local.SetLen(len(buffer))
	for i, r := range ranges {
		remote[i] = unix.RemoteIovec{Base: uintptr(r.Start), Len: int(r.Size())}
	}
	n, err := call(pid, []unix.Iovec{local}, remote, 0)
	if err == nil && n != len(buffer) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// CommandLine returns where a process has its arguments and its environment.
func CommandLine(pid int) (r Range) {
	const argStart, envEnd = 48 - 3, 51 - 3 // see proc_pid_stat(5)
	stat, _ := os.ReadFile(File(pid, "stat"))
	if fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:])); len(fields) > envEnd {
		r.Start, _ = strconv.ParseUint(fields[argStart], 10, 64)
		r.End, _ = strconv.ParseUint(fields[envEnd], 10, 64)
	}
	return r
}
