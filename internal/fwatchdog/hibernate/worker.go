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

	"github.com/weir-run/weir/internal/host/proctable"
)

// callTime limits one system call of a worker.
const callTime = time.Minute

// call is the number of a system call, and its arguments.
type call = [5]uint64

// worker is a thread that can make system calls for its process. No other process may free its pages.
type worker struct {
	tid         int
	registers   registers // its own
	mask        uint64    // the signals that it blocks
	instruction uint64    // the address of a system call in the vDSO
	rseq        pages     // where the kernel writes whenever it runs
	// rewound means that its next instruction repeats the system call in which it has waited; see reenter.
	rewound, used bool
	unfit         error // why it must not be used
}

// chooseWorker prefers a thread that waits in a system call: it can lose nothing by making another one.
func (p *process) chooseWorker(threads []int) error {
	instruction, err := p.findInstruction()
	for _, tid := range threads {
		w := &worker{tid: tid, instruction: instruction}
		var rseq struct {
			address uint64
			size    uint32
			_       [3]uint32
		}
		if ptrace(unix.PTRACE_GET_RSEQ_CONFIGURATION, tid, unsafe.Sizeof(rseq), uintptr(unsafe.Pointer(&rseq))) != nil {
			return errors.New("cannot be examined before Linux 5.13")
		}
		if err := cmp.Or(w.registers.transfer(unix.PTRACE_GETREGSET, tid), ptrace(unix.PTRACE_GETSIGMASK, tid, 8, uintptr(unsafe.Pointer(&w.mask))), err); err != nil {
			return err
		}
		waits, rewound := w.registers.inCall(p)
		w.rseq, w.rewound = pages{Start: rseq.address, End: rseq.address + uint64(rseq.size)}, rewound
		if timeout := w.registers.selectTimeout(rewound); timeout != 0 {
			p.timeouts = append(p.timeouts, timeout)
		}
		if own, s := ownStatus(), proctable.ReadStatus(tid); s["Seccomp"] != own["Seccomp"] || s["Seccomp_filters"] != own["Seccomp_filters"] {
			w.unfit = errors.New("has a seccomp filter of its own, which may forbid madvise")
		} else if sequence, _ := proctable.ReadWord(p.pid, rseq.address+8); !waits && (!callKeepsRegisters || sequence != 0) {
			w.unfit = errChanged // a call would make the kernel forget that it is in a restartable sequence
		}
		if p.workers = append(p.workers, w); p.worker == nil || w.unfit == nil && (waits || p.worker.unfit != nil) {
			p.worker = w
		}
	}
	return p.worker.unfit
}

func (p *process) findInstruction() (address uint64, err error) {
	if i := slices.IndexFunc(p.mappings, func(m proctable.Mapping) bool { return m.Name == "[vdso]" }); i >= 0 {
		vdso := pages{Start: p.mappings[i].Start, End: p.mappings[i].End}
		code := make([]byte, vdso.Size())
		if err := proctable.ReadMemory(p.pid, code, vdso); err != nil {
			return 0, fmt.Errorf("may not be read (%w): a seccomp profile may forbid process_vm_readv", err)
		}
		for at := 0; at < len(code); at += callAlignment {
			if bytes.HasPrefix(code[at:], []byte(callCode)) {
				return vdso.Start + uint64(at), nil
			}
		}
	}
	return 0, errors.New("has no system call in its vDSO")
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
func (p *process) discard() error {
	var calls []call
	for _, r := range p.freed {
		calls = append(calls, call{unix.SYS_MADVISE, r.Start, r.Size(), unix.MADV_DONTNEED})
	}
	failure, err := p.worker.run(calls...)
	if err == nil && failure != 0 {
		return describe(p.pid, fmt.Errorf("cannot free its memory: %w", failure))
	}
	return err
}

// run makes calls until one fails. Its error wraps ErrKilled. Without one, the worker is as it was.
func (w *worker) run(calls ...call) (failure unix.Errno, err error) {
	err = errors.Join(step("block"), setMask(w.tid, ^uint64(0)))
	for i := 0; i < len(calls) && err == nil && failure == 0; i++ {
		if failure = unix.EIO; step("call") == nil {
			failure, err = w.call(calls[i])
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
		return 0, fmt.Errorf("%w: its thread %d was lost during a system call: %v", ErrKilled, w.tid, err)
	}
	return failure, nil
}

// call makes a system call, and leaves the worker stopped at its exit.
func (w *worker) call(c call) (failure unix.Errno, err error) {
	w.used = true
	r := w.registers.forCall(w.instruction, c)
	err = r.transfer(unix.PTRACE_SETREGSET, w.tid)
	for i := 0; i < 2 && err == nil; i++ { // its entry and its exit
		err = w.runToCall()
	}
	err = cmp.Or(err, r.transfer(unix.PTRACE_GETREGSET, w.tid))
	return unix.Errno(-r.result()), err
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
func (p *process) reenter() (err error) {
	for _, w := range p.workers {
		if w.used && w.rewound {
			err = errors.Join(err, w.runToCall(), setMask(w.tid, w.mask))
		}
	}
	return err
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
