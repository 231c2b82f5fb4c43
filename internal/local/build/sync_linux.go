package build

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncFileSystem writes all files in dir to the disk. Packages have too many for a sync of each.
func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
