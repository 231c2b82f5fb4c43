package child

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local/program"
)

func TestGraceOfAStoppingSleeperBeginsAtItsAdmission(t *testing.T) {
	childEnd, parentEnd, err := socketPair()
	if err != nil {
		t.Fatal(err)
	}
	defer childEnd.Close()
	defer parentEnd.Close()
	synctest.Test(t, func(t *testing.T) {
		const grace = time.Minute
		p := (&Machine{}).NewProcess(Spec{Def: &program.Definition{Grace: grace}})
		p.watchdog = &watchdog{} // without a process, so a kill would panic
		p.watchdog.raw, _ = parentEnd.SyscallConn()
		p.handleEvent(contract.Event{Kind: contract.EventAcceptsControl})
		p.forward(contract.ControlMessage{Kind: contract.ControlStop})
		p.handleEvent(contract.Event{Kind: contract.EventAdmissionRequest})
		<-p.stop.killWatchdog
		p.killWatchdog()
		time.Sleep(grace / 2)

		admitted := time.Now()
		p.forward(contract.ControlMessage{Kind: contract.ControlAdmit})
		if left := (<-p.stop.killWatchdog).Sub(admitted); left != grace || p.reports.awaitsAdmission {
			t.Errorf("after its admission, %s of %s are left, and awaitsAdmission is %t", left, grace, p.reports.awaitsAdmission)
		}
	})
}
