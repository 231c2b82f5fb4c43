//go:build linux && (amd64 || arm64)

package hibernate

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// descriptorLinks returns the links in /proc for the open files of the threads, which may each have their own.
func descriptorLinks(threads []int) (links []string, err error) {
	var last []os.DirEntry
	for _, tid := range threads {
		entries, err := os.ReadDir(proctable.ProcPath(tid, "fd"))
		if err != nil {
			return nil, errors.Unwrap(err)
		}
		if !slices.EqualFunc(entries, last, func(a, b os.DirEntry) bool { return a.Name() == b.Name() }) {
			for _, entry := range entries {
				links = append(links, proctable.ProcPath(tid, "fd/"+entry.Name()))
			}
		}
		last = entries
	}
	return links, nil
}

// safeAnonInodes are the kinds of files without a name that never refer to a process's memory. Others are
// io_uring, userfaultfd, KVM, perf events and the buffers of GPUs.
var safeAnonInodes = []string{"[eventpoll]", "[eventfd]", "[signalfd]", "[timerfd]", "[pidfd]", "[fanotify]", "inotify"}

// safeDeviceMajors are the major numbers of /dev/null and its kin, and of terminals.
var safeDeviceMajors = []uint32{1, 4, 5, 136}

var errUnknownDescriptor = errors.New("has a descriptor that cannot be examined")

func checkDescriptor(link string) error {
	target, err := os.Readlink(link)
	if err != nil {
		return errUnknownDescriptor
	}
	if target == ioUringName {
		return ErrIOUring
	}
	kind, unnamed := strings.CutPrefix(target, "anon_inode:")
	if unnamed && !slices.Contains(safeAnonInodes, kind) {
		return fmt.Errorf("uses %s, with which the kernel can reach its memory", strings.Trim(kind, "[]"))
	}
	var file unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &file); err != nil {
		return errUnknownDescriptor
	}
	switch file.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		if !slices.Contains(safeDeviceMajors, file.Rdev_major) {
			return fmt.Errorf("uses the device %q", target)
		}
	case unix.S_IFSOCK:
		name := make([]byte, 32)
		n, _ := unix.Getxattr(link, "system.sockprotoname", name)
		protocol := strings.TrimRight(string(name[:max(n, 0)]), "\x00")
		if protocol == "XDP" || protocol == "RDS" {
			return fmt.Errorf("has a socket of %s, which pins memory", protocol)
		}
	}
	return nil
}
