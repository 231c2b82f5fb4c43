package main

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

var errLocked = errors.New("locked by another process")

// lock locks the file for this process; the lock also ends with the process.
// The owner may remove the file before it releases the lock.
func lock(path string) (func(), error) {
	for {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			return nil, err
		}
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			locked, err1 := f.Stat()
			current, err2 := os.Stat(path)
			if err1 == nil && err2 == nil && os.SameFile(locked, current) {
				return func() { f.Close() }, nil
			}
		}
		f.Close()
		switch {
		case err == unix.EWOULDBLOCK:
			return nil, fmt.Errorf("lock %s: %w", path, errLocked)
		case err != nil && err != unix.EINTR:
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
	}
}
