package local

import (
	"cmp"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// fwatchdog hibernates a handler by itself. weir gives it the idle time, and keeps the replica.

// sleepState is what weir knows about the handler of a replica that may hibernate.
type sleepState struct {
	kept, hibernates bool // see function.Hibernation.Keeps
	freed, total     int64
	message          string // function.Pod.Message
}

var sleepEvents = []string{contract.EventServing, contract.EventHibernated, contract.EventResumed, contract.EventProcessesLost, contract.EventStopping}

// recordSleepEvent records an event that changes the sleepState of a replica. fwatchdog logs it, except in the brief output.
func (p *Provider) recordSleepEvent(r *replica, e contract.Event) {
	h, news := &r.workload.hibernation, true
	e.Text = fmt.Sprintf("%.300s", e.Text)
	switch e.Kind {
	case contract.EventServing:
		r.run.sleep.kept, r.run.sleep.message, h.StopReason, news = true, "", "", false
		r.workload.bumpVersion() // the autoscaler may have just decided to stop it
	case contract.EventHibernated:
		r.run.sleep, r.workload.toldStop = sleepState{true, true, e.Bytes, e.Total, function.DescribeHibernation(e.Bytes, e.Total)}, ""
	case contract.EventResumed:
		took := time.Duration(e.Millis) * time.Millisecond
		r.run.sleep = sleepState{kept: true, message: fmt.Sprintf("woke from hibernation in %s, for %s", took, e.Text)}
		h.Wakes, h.WakeSeconds, h.LastWakeSeconds = h.Wakes+1, h.WakeSeconds+took.Seconds(), took.Seconds()
	case contract.EventProcessesLost:
		r.run.sleep.message = e.Text
	case contract.EventStopping:
		r.run.sleep = sleepState{message: "stopped instead of hibernating, because " + e.Text}
		news, r.workload.toldStop, h.StopReason = r.workload.toldStop != e.Text, e.Text, e.Text
	}
	r.workload.publish()
	if news {
		p.Event(r.def.Ref, function.Event{Reason: function.ReasonHibernates, Message: r.run.sleep.message})
	}
}

// hibernationStatus returns the totals of the function, and the present state of its replicas.
func (w *workload) hibernationStatus() function.Hibernation {
	h := w.hibernation
	for _, r := range w.active {
		h.After, h.Keeps = cmp.Or(h.After, r.hibernateAfter()), h.Keeps || r.run.sleep.kept
		if r.run.sleep.hibernates {
			h.Replicas, h.FreedBytes = h.Replicas+1, h.FreedBytes+r.run.sleep.freed
			h.TotalBytes += r.run.sleep.total
		}
	}
	h.After = cmp.Or(h.After, w.def.HibernateAfter)
	if h.After == 0 {
		return function.Hibernation{}
	}
	return h
}

// wakeHandlers wakes the handlers that may hibernate, and begins their idle time anew.
func (w *workload) wakeHandlers() {
	for _, r := range w.active {
		if r.def.HibernateAfter > 0 && r.run.ports != nil {
			r.run.process.Wake()
		}
	}
}
