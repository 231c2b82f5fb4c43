package sources

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func changeTime(stat *syscall.Stat_t) int64 { return stat.Ctimespec.Nano() }

// clone is like WriteFile, but the two files share their blocks until one is changed. It needs APFS, and a new target.
func clone(source *os.File, target string, mode fs.FileMode) (cloned bool) {
	if unix.Fclonefileat(int(source.Fd()), unix.AT_FDCWD, target, 0) != nil {
		return false
	}
	_ = unix.Chflags(target, 0) // a locked file could not be deleted
	now := time.Now()
	return os.Chmod(target, mode|0o600) == nil && os.Chtimes(target, now, now) == nil
}
