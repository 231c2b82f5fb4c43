package watchdog

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
)

// How a local replica is controlled by the weir that has started it; see contract.ControlMessage.

// slotReleaseGrace is how long a request may still have its slot when weir already has its response.
const slotReleaseGrace = 50 * time.Millisecond

// serveControlMessages handles control messages until weir has ended, and then ends the Watchdog.
func (w *Watchdog) serveControlMessages(drain context.CancelCauseFunc) {
	parent.Receive(func(message contract.ControlMessage) { w.handleControlMessage(message, drain) }, w.Wake)
	w.parentAdmission.ParentExited()
	w.stopping.order.Store(&stopOrder{occasion: stoptime.WeirKilled})
	drain(errors.New("weir has ended"))
}

func (w *Watchdog) handleControlMessage(message contract.ControlMessage, drain context.CancelCauseFunc) {
	switch message.Kind {
	case contract.ControlStop:
		signalBy := time.Now().Add(time.Duration(message.Millis) * time.Millisecond)
		w.stopping.order.Store(&stopOrder{occasion: stoptime.Occasion(message.Text), signalBy: signalBy})
		drain(errors.New("weir stops this replica"))
	case contract.ControlKill:
		w.Kill()
	case contract.ControlRequireAdmission:
		w.parentAdmission.RequireApproval()
	case contract.ControlAdmit:
		w.parentAdmission.Resolve(nil)
	case contract.ControlDenyAdmission:
		w.parentAdmission.Resolve(parent.AdmissionError(message.Text))
	case contract.ControlPreempt:
		w.handlePreemptRequest()
	case contract.ControlSetIdleTime:
		if w.supervisor != nil {
			w.supervisor.SetIdleTime(time.Duration(message.Millis) * time.Millisecond)
		}
	}
}

func (w *Watchdog) handlePreemptRequest() {
	inFlight := func() bool { return w.admission.Stats().RunningOrWaiting() > 0 }
	for end := time.Now().Add(slotReleaseGrace); inFlight() && time.Now().Before(end); {
		time.Sleep(idlePollInterval)
	}
	switch work, _ := w.scriptWork.Load().(string); {
	case inFlight():
		w.onEvent(handler.PreemptRefused{Reason: "a request is in flight"})
	case work != "":
		w.onEvent(handler.PreemptRefused{Reason: work})
	case w.supervisor == nil:
		w.onEvent(handler.PreemptAllowed{})
	default:
		w.supervisor.Preempt()
	}
}
