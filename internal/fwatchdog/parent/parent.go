// Package parent is the connection of a local replica to the weir that has started it; see contract.ParentPipe.
package parent

import (
	"bufio"
	"encoding/json"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// weir is nil without a parent.
var weir *outbox

// Connect takes the connection, if there is one. Call it before anything is started, so that no child process inherits
// the descriptor or the variable.
func Connect() {
	fd, _ := strconv.Atoi(os.Getenv(contract.ParentPipe))
	if fd <= 0 {
		return
	}
	_ = os.Unsetenv(contract.ParentPipe)
	unix.CloseOnExec(fd)
	weir = newOutbox(fd)
}

// Connected reports whether there is a parent.
func Connected() bool { return weir != nil }

// Tell sends e if there is a parent. It never blocks.
func Tell(e contract.Event) {
	if weir != nil {
		weir.send(e)
	}
}

// Flush gives weir a moment to take the last events.
func Flush() {
	if weir != nil {
		weir.flush()
	}
}

// Follow calls obey for each order, and wake for each zero byte. It returns when weir has ended.
func Follow(obey func(contract.ControlMessage), wake func()) {
	readOrders(bufio.NewReader(weir.file), obey, wake)
}

func readOrders(from *bufio.Reader, obey func(contract.ControlMessage), wake func()) {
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
			var order contract.ControlMessage
			if json.Unmarshal(line, &order) == nil {
				obey(order)
			}
			line = nil
		}
	}
}
