// Package parent is the connection of a local replica to the weir that has started it; see contract.EnvParentPipeFD.
package parent

import (
	"bufio"
	"encoding/json"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// parentOutbox is nil without a parent.
var parentOutbox *outbox

// Connect takes the connection, if there is one. Call it before anything is started, so that no child process inherits
// the descriptor or the variable.
func Connect() {
	fd, _ := strconv.Atoi(os.Getenv(contract.EnvParentPipeFD))
	if fd <= 0 {
		return
	}
	_ = os.Unsetenv(contract.EnvParentPipeFD)
	unix.CloseOnExec(fd)
	parentOutbox = newOutbox(fd)
}

// Connected reports whether there is a parent.
func Connected() bool { return parentOutbox != nil }

// Send sends e if there is a parent. It never blocks.
func Send(e contract.Event) {
	if parentOutbox != nil {
		parentOutbox.send(e)
	}
}

// Flush gives weir a moment to take the last events.
func Flush() {
	if parentOutbox != nil {
		parentOutbox.flush()
	}
}

// Receive calls handle for each control message, and wake for each zero byte. It returns when weir has ended.
func Receive(handle func(contract.ControlMessage), wake func()) {
	readControlMessages(bufio.NewReader(parentOutbox.file), handle, wake)
}

func readControlMessages(from *bufio.Reader, handle func(contract.ControlMessage), wake func()) {
	var line []byte
	for {
		switch b, err := from.ReadByte(); {
		case err != nil:
			return
		case b == 0:
			wake()
		case b != '\n':
			line = append(line, b)
		default:
			var message contract.ControlMessage
			if json.Unmarshal(line, &message) == nil {
				handle(message)
			}
			line = nil
		}
	}
}
