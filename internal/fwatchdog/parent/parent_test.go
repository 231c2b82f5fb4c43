package parent

import (
	"bufio"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// Whatever precedes a control message, it arrives, and each zero byte is a wake-up.
func FuzzReadOrders(f *testing.F) {
	f.Add("\x00{\"kind\":\"new\",\"more\":[]}\n\x00no JSON")
	f.Fuzz(func(t *testing.T, before string) {
		var last contract.ControlMessage
		wakes := 0
		from := bufio.NewReader(strings.NewReader(before + "\n{\"kind\":\"room\"}\n"))
		readControlMessages(from, func(o contract.ControlMessage) { last = o }, func() { wakes++ })
		if last != (contract.ControlMessage{Kind: contract.ControlAdmit}) || wakes != strings.Count(before, "\x00") {
			t.Errorf("the last order is %+v, after %d wake-ups", last, wakes)
		}
	})
}
