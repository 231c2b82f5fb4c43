//go:build linux && (amd64 || arm64)

package ptrace

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A Stop is a signal that is about to be delivered, or one of these.
type Stop int32

// CallStop is at the entry or the exit of a system call.
const CallStop = Stop(unix.SIGTRAP | 0x80)

// IsHeld reports whether s is PTRACE_EVENT_STOP.
func (s Stop) IsHeld() bool { return s>>8 == unix.PTRACE_EVENT_STOP }

// Wait is waitid(2) for the stops of traced threads. tid is 0 if there is none. It leaves exits to a process.Reaper.
func Wait(idType, id, options int) (tid int, s Stop, err error) {
	const (
		codeField   = 2 // si_code
		idField     = 4 // si_pid
		statusField = 6 // si_status
		trapped     = 4 // CLD_TRAPPED
	)
	var info [32]int32 // siginfo_t
	err = unix.Waitid(idType, id, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WSTOPPED|unix.WALL|options, nil)
	if info[codeField] != trapped {
		return 0, 0, err
	}
	return int(info[idField]), Stop(info[statusField]), err
}

// Transfer reads or writes the registers of a thread, with PTRACE_GETREGSET or PTRACE_SETREGSET.
func Transfer(request, tid int, r *unix.PtraceRegs) error {
	const generalSet = 1 // NT_PRSTATUS
	buffer := unix.Iovec{Base: (*byte)(unsafe.Pointer(r)), Len: uint64(unsafe.Sizeof(*r))}
	err := Request(request, tid, generalSet, uintptr(unsafe.Pointer(&buffer)))
	if err == nil && buffer.Len != uint64(unsafe.Sizeof(*r)) {
		return errors.New("is a 32-bit program")
	}
	return err
}

// Request is the system call.
//
//go:uintptrescapes
func Request(request, tid int, addr, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(tid), addr, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
