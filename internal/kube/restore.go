package kube

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
)

// recordInterval is how often the records are compared with the workloads.
const recordInterval = time.Second

// workloadState is a function, or another workload without replicas, at one moment.
type workloadState struct {
	target
	spec *function.Spec // nil if it is not a function
	// served: this installation serves its namespace.
	served bool
	// hasService and lacksService are both false if weir does not look for a Service.
	hasService, lacksService bool
}

// snapshot returns the workloads of a scope.
func (v *view) snapshot(scope string) (all []workloadState) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, ns := range v.namespacesOf(scope) {
		served := v.synced(ns.name)
		for _, w := range ns.workloads {
			all = append(all, workloadState{w.target, &w.details.spec, served, w.hasService(), w.lacksService()})
		}
		for _, t := range ns.othersAtZero {
			all = append(all, workloadState{target: t, served: served})
		}
	}
	return all
}

// setCalled copies record.Called to the functions of a scope.
func (v *view) setCalled(scope string, all records) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, ns := range v.namespacesOf(scope) {
		for key, w := range ns.workloads {
			if called := all[w.id()].Called; called != w.called {
				w.called = called
				v.publish(ns, key.name)
			}
		}
	}
}

// CountRequestsWith sets the source of the number of requests that a function has had through this instance.
// It must be called before Run.
func (p *Provider) CountRequestsWith(count func(function.Ref) uint64) { p.requests = count }

// keepRecords keeps the records of a scope up to date until ctx is done. On the leader it also gives workloads
// their replicas back.
func (p *Provider) keepRecords(ctx context.Context, a *client.API, scope string) {
	viaService := map[string]uint64{} // by id, the requests that may have come through a Service
	for wait.For(ctx, recordInterval) == nil {
		if !p.view.isListed(scope) {
			continue
		}
		workloads, called, leader := map[string]workloadState{}, []string{}, p.IsLeader()
		for _, w := range p.view.snapshot(scope) {
			workloads[w.id()] = w
			switch {
			case w.hasService:
				viaService[w.id()] = p.requests(w.ref)
			case w.lacksService && p.requests(w.ref) > viaService[w.id()]:
				called = append(called, w.id())
			}
		}
		maps.DeleteFunc(viaService, func(id string, _ uint64) bool { return workloads[id].spec == nil })
		editing, cancel := context.WithTimeout(ctx, client.WriteTimeout)
		all, err := p.editRecords(editing, a, scope, func(all records) {
			for _, id := range called {
				all[id] = record{all[id].Replicas, all[id].Generation, true}
			}
			if leader {
				all.dropOutdated(workloads)
			}
		})
		cancel()
		if err != nil {
			continue // it is logged
		}
		p.view.setCalled(scope, all)
		for id, r := range all {
			if w := workloads[id]; leader && r.Replicas > 0 && w.served && w.spec == nil {
				p.restore(ctx, w.target, r.Replicas)
			}
		}
	}
}

func (all records) dropOutdated(workloads map[string]workloadState) {
	for id, r := range all {
		if w, found := workloads[id]; !found {
			delete(all, id)
		} else if w.replicas > 0 && w.generation > r.Generation {
			all[id] = record{Called: r.Called}
		}
	}
}

// restore starts a workload that weir has scaled to zero, and that is no function any more. After an error,
// keepRecords calls it again.
func (p *Provider) restore(ctx context.Context, t target, replicas int) {
	if p.change(ctx, t, replicas, atZero) != nil {
		return
	}
	message := fmt.Sprintf("weir had scaled this %s to zero, but it is no longer a function, so no request would start it. "+
		"It has its replicas back: %d.", t.kind, replicas)
	p.cfg.Log.Info(message, "workload", t.ref.String())
	p.events.Send(t.objectRef(), function.Event{Reason: "ReplicasRestored", Message: message})
}
