// Package parent is the connection of a local replica to the weir that has started it; see contract.ParentPipe.
package parent

import (
	"encoding/json"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// fd is 0 without a parent. file keeps it open.
var (
	fd   int
	file *os.File
)

// Connect returns the connection, or nil. Call it before anything is started, so that no child process inherits the
// descriptor or the variable.
func Connect() *os.File {
	if fd, _ = strconv.Atoi(os.Getenv(contract.ParentPipe)); fd <= 0 {
		return nil
	}
	_ = os.Unsetenv(contract.ParentPipe)
	unix.CloseOnExec(fd)
	_ = unix.SetNonblock(fd, true) // so that a Read does not occupy a thread
	file = os.NewFile(uintptr(fd), "parent")
	return file
}

// Tell sends e if there is a parent. It never blocks: if weir does not read, the event is lost.
func Tell(e contract.Event) {
	if file != nil {
		line, _ := json.Marshal(e)
		_, _ = unix.Write(fd, append(line, '\n'))
	}
}
