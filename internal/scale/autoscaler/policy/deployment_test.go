package policy

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
)

// deployment gives the property test single pods, and rollouts whose new pods do not serve. It is Kubernetes at its worst: in a
// rollout, each added pod is a new one, and a reduction takes the old ones first.
type deployment struct {
	pods []Replica
	// inRollout: only old pods serve. The new ones crash, or else wait for room.
	inRollout, crashes bool
	hasCalls           bool
	drained            []string
	created            int
}

func (k *deployment) serving() (n int) {
	for _, p := range k.pods {
		if p.Serves {
			n++
		}
	}
	return n
}

// FewestReplicas keeps the contract of function.OldVersion, and no more.
func (k *deployment) FewestReplicas(needed int) int {
	kept := 1
	if k.crashes {
		kept = max(1, needed)
	}
	return len(k.pods) - max(0, k.serving()-kept)
}

func (k *deployment) hasOldVersion() bool { return k.inRollout && k.serving() > 0 }

// advance begins or ends a rollout now and then.
func (k *deployment) advance(r source) {
	if r.IntN(30) > 0 {
		return
	}
	k.inRollout = !k.inRollout
	k.crashes = r.IntN(2) == 0
	replaced := r.IntN(len(k.pods)/2 + 1)
	for i := range k.pods {
		k.pods[i].Serves = !k.inRollout || i >= replaced
	}
}

// describe adds the pods to d. Those that serve and do not drain get calls while requests are open.
func (k *deployment) describe(r source, d *Demand) {
	for i := range k.pods {
		p := &k.pods[i]
		switch {
		case !k.hasCalls || !p.Serves || d.Open == 0:
			p.Calls = 0
		case !p.Draining:
			p.Calls = r.IntN(2)
		}
	}
	d.Pods = Pods{All: slices.Clone(k.pods), MayCutCalls: k.hasCalls, Drained: k.drained}
	for i := range d.Pods.All {
		d.Pods.All[i].Position = i
	}
	if k.inRollout {
		d.Started = k.serving()
	}
	if k.hasOldVersion() {
		d.ZeroBlocker = function.ScaleToZeroBlocker{Cause: "its rollout is incomplete"}
		d.Pods.OldVersion = k
		d.Pods.InRollout = k.serving() < len(k.pods)
	}
}

// scale sets the replicas, and returns the pods that this removes.
func (k *deployment) scale(replicas int, plan ScaleDown, fixedOrder bool) (removed []Replica) {
	for len(k.pods) < replicas {
		k.created++
		k.pods = append(k.pods, Replica{Name: strconv.Itoa(k.created), Serves: !k.inRollout})
	}
	slices.SortStableFunc(k.pods, func(a, b Replica) int { // those that last longest first
		if a.Serves != b.Serves || fixedOrder {
			return order.TrueFirst(!a.Serves, !b.Serves)
		}
		return cmp.Compare(plan.Costs[b.Name], plan.Costs[a.Name])
	})
	removed = slices.Clone(k.pods[replicas:])
	k.pods = k.pods[:replicas]
	return removed
}

// apply writes a decision, and returns the rules that it violates.
func (k *deployment) apply(spec *function.Spec, d *Demand, got Decision, plan ScaleDown) (broken ruleList) {
	servedBefore := k.serving()
	hadOldVersion := k.hasOldVersion()
	k.drained = plan.Drained
	for i := range k.pods {
		k.pods[i].Draining = slices.Contains(plan.Draining, k.pods[i].Name)
	}
	removed := k.scale(got.Replicas, plan, d.FixedOrder)
	broken.check("no call is cut", !slices.ContainsFunc(removed, func(p Replica) bool { return p.Calls > 0 }))
	sleeps := got.Replicas == 0 && !hadOldVersion
	if spec.Stopped || sleeps || servedBefore == 0 {
		return broken
	}
	broken.check("a pod that serves remains", k.serving() > 0)
	broken.check("a pod that serves does not drain", slices.ContainsFunc(k.pods, func(p Replica) bool { return p.Serves && !p.Draining }))
	needed := got.stableReplicas()
	if !d.LoadKnown {
		needed = got.Wanted - got.spares.extra
	}
	if hadOldVersion && k.crashes && got.Replicas < got.Max {
		broken.check("the old pods that the load needs remain", k.serving() >= min(servedBefore, needed))
	}
	return broken
}
