//go:build linux && (amd64 || arm64)

package hibernate

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/proctable"
)

// callTime limits one system call of a worker.
const callTime = time.Minute

// worker is the thread of a process that frees its pages. No other process may do that for it.
type worker struct {
	tid         int
	registers   registers // its own
	mask        uint64    // the signals that it blocks
	instruction uint64    // the address of a system call in the vDSO
	rseq        pages     // where the kernel writes whenever it runs
	// rewound means that its next instruction repeats the system call in which it has waited; see reenter.
	rewound bool
	used    bool
}

// chooseWorker prefers a thread that waits in a system call: it can lose nothing by making another one.
func (p *process) chooseWorker(threads []int) error {
	for _, tid := range threads {
		w := worker{tid: tid}
		var rseq struct {
			address uint64
			size    uint32
			_       [3]uint32
		}
		if ptrace(unix.PTRACE_GET_RSEQ_CONFIGURATION, tid, unsafe.Sizeof(rseq), uintptr(unsafe.Pointer(&rseq))) != nil {
			return errors.New("cannot be examined before Linux 5.13")
		}
		if err := w.registers.transfer(unix.PTRACE_GETREGSET, tid); err != nil {
			return err
		}
		waits, rewound := w.registers.inCall(p)
		w.rseq, w.rewound = pages{Start: rseq.address, End: rseq.address + uint64(rseq.size)}, rewound
		if timeout := w.registers.selectTimeout(rewound); timeout != 0 {
			p.timeouts = append(p.timeouts, timeout)
		}
		// A call would make the kernel forget that a thread is in a restartable sequence.
		if sequence, _ := proctable.ReadWord(p.pid, rseq.address+8); waits || p.worker.tid == 0 && callKeepsRegisters && sequence == 0 {
			p.worker = w
		}
	}
	if own, s := ownStatus(), proctable.ReadStatus(p.worker.tid); p.worker.tid == 0 {
		return errChanged
	} else if s["Seccomp"] != own["Seccomp"] || s["Seccomp_filters"] != own["Seccomp_filters"] {
		return errors.New("has a seccomp filter of its own, which may forbid madvise")
	}
	return p.findInstruction()
}

func (p *process) findInstruction() error {
	if i := slices.IndexFunc(p.mappings, func(m proctable.Mapping) bool { return m.Name == "[vdso]" }); i >= 0 {
		vdso := pages{Start: p.mappings[i].Start, End: p.mappings[i].End}
		code := make([]byte, vdso.Size())
		if err := proctable.ReadMemory(p.pid, code, vdso); err != nil {
			return fmt.Errorf("may not be read (%w): a seccomp profile may forbid process_vm_readv", err)
		}
		for at := 0; at < len(code); at += callAlignment {
			if p.worker.instruction = vdso.Start + uint64(at); bytes.HasPrefix(code[at:], []byte(callCode)) {
				return nil
			}
		}
	}
	return errors.New("has no system call in its vDSO")
}

// transfer reads or writes the registers of a thread.
func (r *registers) transfer(request, tid int) error {
	const generalSet = 1 // NT_PRSTATUS
	buffer := unix.Iovec{Base: (*byte)(unsafe.Pointer(r)), Len: uint64(unsafe.Sizeof(*r))}
	err := ptrace(request, tid, generalSet, uintptr(unsafe.Pointer(&buffer)))
	if err == nil && buffer.Len != uint64(unsafe.Sizeof(*r)) {
		return errors.New("is a 32-bit program")
	}
	return err
}

func setMask(tid int, mask uint64) error {
	return ptrace(unix.PTRACE_SETSIGMASK, tid, 8, uintptr(unsafe.Pointer(&mask)))
}

// discard frees p.freed. Unless the error wraps ErrKilled, the worker is as it was.
func (p *process) discard() (refusal error) {
	w := &p.worker
	err := errors.Join(step("block"), ptrace(unix.PTRACE_GETSIGMASK, w.tid, 8, uintptr(unsafe.Pointer(&w.mask))), setMask(w.tid, ^uint64(0)))
	for i := 0; i < len(p.freed) && err == nil && refusal == nil; i++ {
		var result int64
		if refusal = step("free"); refusal == nil {
			if result, err = w.call(unix.SYS_MADVISE, p.freed[i].Start, p.freed[i].Size(), unix.MADV_DONTNEED); result != 0 {
				refusal = describe(p.pid, fmt.Errorf("cannot free its memory: %w", unix.Errno(-result)))
			}
		}
	}
	// The kernel restarts an interrupted call on its way out of this stop, by what the registers say then.
	if err == nil && w.used {
		err = errors.Join(step("return"), interruptAndContinue(w.tid, 0), awaitHeld(w.tid, time.Now().Add(callTime)),
			w.registers.transfer(unix.PTRACE_SETREGSET, w.tid))
	}
	if err == nil && !(w.used && w.rewound) {
		err = setMask(w.tid, w.mask)
	}
	if err != nil {
		return fmt.Errorf("%w: its process %d was lost while it freed its memory: %v", ErrKilled, p.pid, err)
	}
	return refusal
}

// call makes a system call, and leaves the worker stopped at its exit.
func (w *worker) call(number, a, b, c uint64) (result int64, err error) {
	w.used = true
	r := w.registers.forCall(w.instruction, number, a, b, c)
	err = r.transfer(unix.PTRACE_SETREGSET, w.tid)
	for i := 0; i < 2 && err == nil; i++ { // its entry and its exit
		err = w.runToCall()
	}
	err = cmp.Or(err, r.transfer(unix.PTRACE_GETREGSET, w.tid))
	return r.result(), err
}

// runToCall continues the worker until the next entry or exit of a system call.
func (w *worker) runToCall() error {
	for signal := stop(0); ; {
		if err := unix.PtraceSyscall(w.tid, int(signal)); err != nil {
			return err
		}
		switch s, err := awaitStop(w.tid, time.Now().Add(callTime)); {
		case err != nil || s == callStop:
			return err
		case s.isHeld(): // by SIGSTOP or SIGCONT, which take effect when it is released
			signal = 0
		case s == stop(unix.SIGSTOP): // cannot be blocked
			signal = s
		default:
			return fmt.Errorf("it has caused the signal %d", s)
		}
	}
}

// reenter takes a rewound worker into its system call before it gets its signals back. Otherwise their handlers would
// run before that call, which then would not return EINTR, and the program might never look at what they have noted.
func (p *process) reenter() error {
	if w := &p.worker; w.used && w.rewound {
		return errors.Join(w.runToCall(), setMask(w.tid, w.mask))
	}
	return nil
}

// shortenTimeouts subtracts the pause from what is left of the timeouts of select and ppoll. All other timeouts count
// it by themselves. For these, the kernel has stored the rest in the process, and would wait that long again.
func (p *process) shortenTimeouts(pause time.Duration) {
	for _, at := range p.timeouts {
		if seconds, err := proctable.ReadWord(p.pid, at); err == nil && pause >= time.Second {
			left := make([]byte, 16) // a timespec or timeval of 0
			if passed := uint64(pause / time.Second); seconds >= passed {
				left = binary.NativeEndian.AppendUint64(nil, seconds-passed)
			}
			_ = proctable.WriteMemory(p.pid, left, pages{Start: at, End: at + uint64(len(left))}) // or it waits longer
		}
	}
}
