//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	runner "github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
)

// An io_uring can be in a program's own memory and without a descriptor, so that nothing in /proc shows it.

// enterRing does nothing to a thread's first registered io_uring. It returns EINVAL if the thread has never used one.
var enterRing = call{unix.SYS_IO_URING_ENTER, 0, 0, 0, 1 << 4}

// isRing reports whether w could be the start of the kernel's struct io_rings, which begins a page.
func isRing(w *[8]uint32) bool {
	isQueue := func(head, tail, mask, size uint32) bool { return size == mask+1 && size&mask == 0 && tail-head <= size }
	return isQueue(w[0], w[1], w[4], w[6]) && isQueue(w[2], w[3], w[5], w[7]) && 0 < w[6] && w[6] <= w[7] && w[7] <= 1<<16
}

// checkRing asks the kernel about each thread if a page looks like an io_uring.
func (p *process) checkRing(page pages) error {
	var w [8]uint32
	if err := proctable.ReadMemory(p.pid, (*[32]byte)(unsafe.Pointer(&w))[:], page.Part(0, 32)); err != nil || !isRing(&w) {
		return err
	}
	p.noRing = true
	if answer, err := runner.TryCall(enterRing); err != nil {
		return fmt.Errorf("no process can be started to test io_uring: %w", err)
	} else if answer != unix.EINVAL { // seccomp forbids it, and might kill
		return nil
	}
	for _, w := range p.workers {
		if w.unfit != nil {
			return describe(p.pid, w.unfit)
		} else if answer, err := w.run(enterRing); err != nil || answer != unix.EINVAL {
			return cmp.Or(err, describe(p.pid, errors.New("uses io_uring, with which the kernel can reach its memory")))
		}
	}
	return nil
}
