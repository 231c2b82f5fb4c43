// Package hibernate moves the memory of this process's descendants to a file and back, without privileges or swap.
// The processes stay, with their IDs, descriptors and mappings.
//
// Start holds every thread with ptrace, saves the private pages that a process has written, and makes one of its
// threads free them with madvise. Wake writes them back. A program never runs with wrong memory, because:
//
//   - Only its tracer can continue a held thread, and the kernel kills it if the tracer dies.
//   - A thread that runs meanwhile executes a single instruction, with all signals blocked.
//   - A process is refused if the kernel or a device could use its pages while it is held (inspect.go,
//     descriptors.go, iouring.go).
//   - Each part of the file is authenticated, and all are back before the first thread continues.
//   - After any failure from which the exact state cannot be restored, all processes are killed.
//
// The alternatives do not work without privileges. SIGSTOP frees nothing, and anybody could continue a process that
// lacks its memory. process_madvise and memory.reclaim also need swap, and CRIU needs calls that the seccomp
// profiles of container engines deny.
//
// A process.Reaper that reaps orphans must run, because the kernel hands threads that exit to their tracer.
//
// Hibernation has these side effects:
//
//   - A wake-up needs the handler's memory and 2 MiB more.
//   - Pages that were released with MADV_FREE are saved too, and count as used afterwards.
//   - Part of a huge page that processes have shared since a fork may come back as a copy for each.
//   - A process that is killed meanwhile cannot release robust mutexes that it shares with other programs.
//   - On arm64, system calls such as epoll_wait return EINTR, as they do after SIGCONT.
package hibernate

import "errors"

// ErrKilled is wrapped by the errors after which the processes were killed. After any other, they run as before.
var ErrKilled = errors.New("the hibernated handler was killed")

// ErrIOUring is wrapped by the refusals that DenyIOUring prevents.
var ErrIOUring = errors.New("uses io_uring, with which the kernel can reach its memory")
