package autoscaler

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Usage is what keeps a function from being stopped right now, as far as this instance of weir knows.
type Usage struct {
	// Running counts requests and connections. Waiting includes the async calls that are ready to run.
	Running, Waiting int
	// Last is the last request or wake-up.
	Last time.Time
	// NeededBy are the dependents that keep it; see policy.Dependents.
	NeededBy []function.Ref
	// Pods has the requests by the name of the pod.
	Pods map[string]fleet.PodDemand
}

// HasOpenRequests reports whether requests or async calls run or wait.
func (u Usage) HasOpenRequests() bool { return u.Running > 0 || u.Waiting > 0 }

// Usages returns the present Usage of all functions. It may be called at any time.
func (a *Autoscaler) Usages() map[function.Ref]Usage {
	demand := map[string][]measure.GatewayDemand{}
	own := a.cfg.LocalDemand()
	for i := range own.Functions {
		demand[own.Functions[i].Function] = []measure.GatewayDemand{{Demand: &own.Functions[i]}}
	}
	dependents := a.cfg.Fleet.Dependencies().Dependents
	uses := map[function.Ref]Usage{}
	for entry := range a.cfg.Fleet.All() {
		ref := entry.Function().Ref
		u := Usage{Waiting: a.cfg.Backlog(ref).Ready}
		for _, g := range demand[ref.String()] {
			d := g.Demand
			u.Running, u.Pods = d.Running, d.Pods
			u.Waiting += d.Waiting
			u.Last = order.Latest(d.LastWake, order.Latest(d.LastStart, d.LastEnd))
		}
		for _, e := range dependents[ref] {
			if measure.AwakeDependents([]*fleet.Entry{e}, demand).AnyAwake() {
				u.NeededBy = append(u.NeededBy, e.Function().Ref)
			}
		}
		uses[ref] = u
	}
	return uses
}
