package apply

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// KeepAwake applies the schedule, the working hours and the dependents to a function that hibernates. The policy cannot,
// because fwatchdog hibernates a handler by itself, and the replica stays.
func (w *Writer) KeepAwake(ctx context.Context, now time.Time, e *fleet.Entry, dependents policy.Dependents, state *policy.State) {
	fn := e.Function()
	if fn.Hibernation.Keeps && state.IsScheduledWakeDue(now, &fn.Spec) {
		w.cfg.Wake(e)
	}
	if fn.Hibernation.After == 0 || fn.Replicas == 0 || fn.Spec.Stopped {
		return
	}
	hibernates := fn.Hibernation.Replicas > 0
	inWorkingHours := fn.Spec.WorkingHours.Include(now)
	if hibernates && inWorkingHours {
		w.cfg.Wake(e) // with its dependencies
	}
	// Dependents that are stopping wake no handler: a reload stops many hibernating functions at once, and their
	// dependencies may not all fit into memory. A connection wakes the one that is needed.
	staysAwake := !hibernates && (inWorkingHours || dependents.AnyAwake())
	if staysAwake || dependents.Wakes {
		_ = w.cfg.Provider.Wake(ctx, fn.Ref, fn.Replicas) // it restarts the idle time, and the next tick repeats it
	}
}
