package local

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// fwatchdog hibernates a handler by itself. weir gives it the idle time, and keeps the replica.

// sleepState is what weir knows about the handler of a replica that may hibernate.
type sleepState struct {
	kept, hibernates bool // see function.Hibernation.Keeps
	freed, total     int64
	message          string // function.Pod.Message
}

var sleepEvents = []string{contract.EventServing, contract.EventHibernated, contract.EventResumed, contract.EventProcessesLost, contract.EventStopping}

// applyHibernation applies handler_sleep=hibernate. cfg has the settings of the replicas.
func (r *stackDefinitions) applyHibernation(d *functionDefinition, e *stack.Function, cfg *watchdog.Config) {
	if d.spec.Group != "" {
		r.warnings = append(r.warnings, e.Position.Sprintf("%s: it is stopped instead of hibernating, because a member of a weir/group would keep its GPU", e.Name))
		d.environment[settings.Lookup(d.environment, "handler_sleep").Name] = "stop"
		return
	}
	d.ownIdleTime = lookupSetting(d.environment, "handler_idle_timeout") != ""
	if d.ownIdleTime && d.hasScheduledIdleTimeouts() {
		r.warnings = append(r.warnings, e.Position.Sprintf("%s: the idle times of weir/schedule do not apply to hibernation, because handler_idle_timeout is set: remove that setting", e.Name))
	}
	if d.spec.ScaleToZero && d.server && !d.ownIdleTime {
		cfg.HandlerIdleTimeout, d.environment["handler_idle_timeout"] = d.spec.ZeroAfter, d.spec.ZeroAfter.String()
	}
	d.hibernateAfter = cfg.HandlerIdleTimeout
	if d.hibernateAfter <= 0 {
		r.warnings = append(r.warnings, e.Position.Sprintf("%s: "+contract.SettingName("handler_sleep")+"=hibernate has no effect: it needs a server ("+contract.SettingName("mode")+"=http), and "+contract.SettingName("weir/zero")+"=true for an idle time", e.Name))
		delete(d.environment, settings.Lookup(d.environment, "handler_sleep").Name) // each replica would repeat that
	} else if dir := cfg.HibernateDir; dir != "" {
		if !filepath.IsAbs(dir) {
			dir = filepath.Join(d.directory, dir)
		}
		d.hibernateDir = dir
		if err := diskfile.CheckDir(dir); err != nil {
			r.addError(e.PositionOfVariable("hibernate_dir"), "%s: hibernate_dir=%.100q: expected a writable directory on a disk, but %v", e.Name, cfg.HibernateDir, err)
		}
	}
}

// recordSleepEvent records an event that changes the sleepState of a replica. fwatchdog logs it, except in the brief output.
func (p *Provider) recordSleepEvent(r *replica, e contract.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, news := &r.workload.hibernation, true
	e.Text = fmt.Sprintf("%.300s", e.Text)
	switch e.Kind {
	case contract.EventServing:
		r.sleep.kept, r.sleep.message, h.StopReason, news = true, "", "", false
		r.workload.bumpVersion() // the autoscaler may have just decided to stop it
	case contract.EventHibernated:
		r.sleep, r.workload.toldStop = sleepState{true, true, e.Bytes, e.Total, function.DescribeHibernation(e.Bytes, e.Total)}, ""
	case contract.EventResumed:
		took := time.Duration(e.Millis) * time.Millisecond
		r.sleep = sleepState{kept: true, message: fmt.Sprintf("woke from hibernation in %s, for %s", took, e.Text)}
		h.Wakes, h.WakeSeconds, h.LastWakeSeconds = h.Wakes+1, h.WakeSeconds+took.Seconds(), took.Seconds()
	case contract.EventProcessesLost:
		r.sleep.message = e.Text
	case contract.EventStopping:
		r.sleep = sleepState{message: "stopped instead of hibernating, because " + e.Text}
		news, r.workload.toldStop, h.StopReason = r.workload.toldStop != e.Text, e.Text, e.Text
	}
	r.workload.publish()
	if news {
		p.Event(r.def.ref, function.Event{Reason: function.ReasonHibernates, Message: r.sleep.message})
	}
}

// hibernationStatus returns the totals of the function, and the present state of its replicas.
func (w *workload) hibernationStatus() function.Hibernation {
	h := w.hibernation
	for _, r := range w.active {
		h.After, h.Keeps = cmp.Or(h.After, r.hibernateAfter()), h.Keeps || r.sleep.kept
		if r.sleep.hibernates {
			h.Replicas, h.FreedBytes = h.Replicas+1, h.FreedBytes+r.sleep.freed
			h.TotalBytes += r.sleep.total
		}
	}
	h.After = cmp.Or(h.After, w.def.hibernateAfter)
	if h.After == 0 {
		return function.Hibernation{}
	}
	return h
}

// wakeHandlers wakes the handlers that may hibernate, and begins their idle time anew.
func (w *workload) wakeHandlers() {
	for _, r := range w.active {
		if r.def.hibernateAfter > 0 && r.ports != nil {
			select {
			case r.wake <- struct{}{}:
			default:
			}
		}
	}
}
