package child

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/local/program"
)

// Each line of an access log may name weir's port.
func TestOutputThatNamesWeirsPortDoesNotWaitForTheOwner(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		m := &Machine{cfg: Config{Host: program.Host{Command: &program.RunCommand{OwnPorts: []int{8080}}}, Output: io.Discard}}
		p := m.NewProcess(Spec{History: &History{}}) // it does not run, so a wait is a deadlock
		p.readStdout("2027/01/10 12:00:00 stdout: GET http://localhost:8080/ 200")
	})
}
