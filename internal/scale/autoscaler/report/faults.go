package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Crashes, and slots that abandoned requests hold, change no decision. They are shown, so that the user can find the
// request that causes them.

const (
	// crashRetention is how long a crash is shown. Kubernetes keeps its Event for as long.
	crashRetention = time.Hour
	// maxCrashes limits how many are remembered.
	maxCrashes = 1000
	// abandonedSlotsReportDelay is how long abandoned requests must hold slots of a pod, because many end soon after their client has left.
	abandonedSlotsReportDelay = 10 * time.Second
)

// faultSummary is what a summary tells about crashes and held slots.
type faultSummary struct {
	crashes   int
	lastCrash crash
	// crashBefore is when the one before lastCrash was, or zero.
	crashBefore time.Time
	held        abandonedSlots
}

type crash struct {
	at        time.Time
	pod, exit string
	inPlace   bool // fwatchdog has started the handler again
}

// abandonedSlots are the slots of one pod that abandoned requests hold.
type abandonedSlots struct {
	pod       string
	held, all int
}

// faultLog finds the faults of one function.
type faultLog struct {
	times     []time.Time // of the recent crashes
	lastCrash crash
	counted   map[string]function.Crashes // by the name of the pod
	heldSince map[string]time.Time        // by UID
}

// update takes the function, and the counters of its pods by UID: those of this evaluation, and the ones before.
func (l *faultLog) update(now time.Time, fn *function.Function, read, before map[string]measure.PodCounters) (f faultSummary) {
	counted, heldSince := l.counted, l.heldSince
	l.counted, l.heldSince = nil, nil
	for i := range fn.Pods {
		p := &fn.Pods[i]
		if c := p.Crashes; c.Count > 0 {
			if c != counted[p.Name] {
				l.add(max(1, c.Count-counted[p.Name].Count), crash{at: c.At, pod: p.Name, exit: c.Exit})
			}
			l.counted = setMapEntry(l.counted, p.Name, c)
		}
		counters := read[p.UID]
		if last, known := before[p.UID]; (known || now.Sub(p.Created) < policy.StableWindow) && counters.Crashes > last.Crashes {
			l.add(int(min(counters.Crashes-last.Crashes, maxCrashes)), crash{at: now, pod: p.Name, inPlace: true})
		}
		if held := int(min(counters.Abandoned, float64(counters.MaxInflight))); held > 0 {
			since, known := heldSince[p.UID]
			if !known {
				since = now
			}
			l.heldSince = setMapEntry(l.heldSince, p.UID, since)
			if now.Sub(since) >= abandonedSlotsReportDelay && held > f.held.held {
				f.held = abandonedSlots{p.Name, held, counters.MaxInflight}
			}
		}
	}
	l.times = slices.DeleteFunc(l.times, func(at time.Time) bool { return now.Sub(at) >= crashRetention })
	f.crashes, f.lastCrash = len(l.times), l.lastCrash
	if f.crashes > 1 {
		f.crashBefore = l.times[f.crashes-2]
	}
	return f
}

// setMapEntry returns m, which may be nil, with one more entry.
func setMapEntry[V any](m map[string]V, key string, value V) map[string]V {
	if m == nil {
		m = map[string]V{}
	}
	m[key] = value
	return m
}

func (l *faultLog) add(n int, c crash) {
	l.times = append(l.times, slices.Repeat([]time.Time{c.at}, min(n, maxCrashes))...)
	l.times = l.times[max(0, len(l.times)-maxCrashes):]
	if !c.at.Before(l.lastCrash.at) {
		l.lastCrash = c
	}
}

func (c crash) String() string {
	const remedy = "The replica's log lists the requests that ran, if it has fwatchdog; one of them may be the cause"
	at := c.at.UTC().Format(time.RFC3339)
	if c.inPlace {
		return fmt.Sprintf("The handler of %s crashed at %s, and was started again. %s.", c.pod, at, remedy)
	}
	return fmt.Sprintf("%s crashed at %s, after it had been ready (%s). %s. With %s, only the handler restarts, and waiting requests stay.",
		c.pod, at, c.exit, remedy, contract.SettingName("handler_restart=true"))
}

func (h abandonedSlots) String() string {
	return fmt.Sprintf("%d of the %d slots of %s are held by requests that have timed out or lost their client. If they are only slow, raise %s or the timeout of the client; if they hang, set %s.",
		h.held, h.all, h.pod, contract.SettingName("exec_timeout"), contract.SettingName("stuck_timeout"))
}

func (f faultSummary) abandonedSlotsProblem() []replicaProblem {
	if f.held.held == 0 {
		return nil
	}
	return []replicaProblem{{"SlotsHeld", "Held slots", "abandoned requests hold slots of " + f.held.pod, f.held.String()}}
}

// crashProblem is only for the log and the Event. A crash is over, so it does not lead the summary.
func (f faultSummary) crashProblem(now time.Time) []replicaProblem {
	if f.crashes == 0 || now.Sub(f.lastCrash.at) >= policy.StableWindow { // an older one has been reported
		return nil
	}
	return []replicaProblem{{reason: "Crashed", headline: f.lastCrash.pod + " has crashed", text: f.lastCrash.String()}}
}

// handlerFault is for a handler that fwatchdog keeps starting again, of which the provider sees nothing. It has crashed twice within
// maxOutlivingTime, and not run for that long since.
func (f faultSummary) handlerFault(now, repairedAt time.Time) *fleet.Fault {
	last := f.lastCrash
	repeats := last.inPlace && f.crashBefore.After(repairedAt) && last.at.Sub(f.crashBefore) < maxOutlivingTime
	if !repeats || now.Sub(last.at) >= maxOutlivingTime {
		return nil
	}
	return newFault(fleet.FaultCrashes, nil, last.String())
}

// addCrashes adds the recent crashes to a summary.
func (f faultSummary) addCrashes(m policy.Summary) policy.Summary {
	if f.crashes > 0 {
		m.Headline += fmt.Sprintf("; %d %s in the last hour", f.crashes, format.Plural(f.crashes, "crash", "crashes"))
		m.Add("Last crash", f.lastCrash.String())
	}
	return m
}
