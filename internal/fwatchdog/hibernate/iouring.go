//go:build linux && (amd64 || arm64)

package hibernate

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	hostprocess "github.com/weir-run/weir/internal/host/process"
)

// ioUringName is how /proc shows a descriptor or a mapping of an io_uring.
const ioUringName = "anon_inode:[io_uring]"

// An io_uring can be in a program's own memory and without a descriptor, so that nothing in /proc shows it.

// ioUringProbeArgs does nothing to a thread's first registered io_uring. It returns EINVAL if the thread has never used one.
var ioUringProbeArgs = syscallArgs{unix.SYS_IO_URING_ENTER, 0, 0, 0, 1 << 4}

// isIOUringHeader reports whether w could be the start of the kernel's struct io_rings, which begins a page.
func isIOUringHeader(w *[8]uint32) bool {
	isQueue := func(head, tail, mask, size uint32) bool { return size == mask+1 && size&mask == 0 && tail-head <= size }
	submissions := isQueue(w[0], w[1], w[4], w[6])
	completions := isQueue(w[2], w[3], w[5], w[7])
	sizesFit := 0 < w[6] && w[6] <= w[7] && w[7] <= 1<<16
	return submissions && completions && sizesFit
}

// checkIOUring asks the kernel about each thread if a page looks like an io_uring.
func (p *process) checkIOUring(page pageRange) error {
	var words [8]uint32
	buffer := (*[32]byte)(unsafe.Pointer(&words))[:]
	if err := readMemory(p.pid, buffer, page.subrange(0, 32)); err != nil {
		return err
	}
	if !isIOUringHeader(&words) {
		return nil
	}
	p.noRing = true
	answer, err := hostprocess.TrySyscall([5]uint64(ioUringProbeArgs[:]))
	if err != nil {
		return fmt.Errorf("no process can be started to test io_uring: %w", err)
	}
	if answer != unix.EINVAL { // seccomp forbids it, and might kill
		return nil
	}
	for _, w := range p.workers {
		if w.unfit != nil {
			return processError(p.pid, w.unfit)
		}
		answer, err := w.runSyscalls(ioUringProbeArgs)
		if err != nil {
			return err
		}
		if answer != unix.EINVAL {
			return processError(p.pid, ErrIOUring)
		}
	}
	return nil
}
