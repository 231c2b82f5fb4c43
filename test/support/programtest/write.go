package programtest

import (
	"io/fs"
	"os"
	"syscall"
)

// WriteFile is os.WriteFile for a stack file or a program. No child starts meanwhile, because it would keep the file
// open for a moment: weir would take it for unfinished, and the kernel would not run it.
func WriteFile(path string, data []byte, mode fs.FileMode) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, data, mode)
}
