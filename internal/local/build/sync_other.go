//go:build !linux

package build

import "golang.org/x/sys/unix"

// syncFileSystem writes all files in dir to the disk. Packages have too many for a sync of each.
func syncFileSystem(dir string) error { return unix.Sync() }
