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

// scaleRecordSyncInterval is how often the records are compared with the workloads.
const scaleRecordSyncInterval = time.Second

// workloadState is a function, or another workload without replicas, at one moment.
type workloadState struct {
	scaleTarget
	spec *function.Spec // nil if it is not a function
	// served: this installation serves its namespace.
	served bool
	// hasService and lacksService are both false if weir does not look for a Service.
	hasService, lacksService bool
	// ownReplicas is 0 unless the workload keeps its own number of replicas, and this instance has seen it.
	ownReplicas int
}

// workloadStates returns the workloads of a scope.
func (c *objectCache) workloadStates(scope string) (all []workloadState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespacesOf(scope) {
		served := c.synced(ns.name)
		for _, w := range ns.workloads {
			state := workloadState{scaleTarget: w.scaleTarget, spec: &w.config.spec, served: served, hasService: w.hasService(), lacksService: w.lacksService()}
			if w.config.keepsOwnReplicas {
				state.ownReplicas = w.lastReplicas
			}
			all = append(all, state)
		}
		for _, t := range ns.nonFunctionsAtZero {
			all = append(all, workloadState{scaleTarget: t, served: served})
		}
	}
	return all
}

// markCalledFunctions copies scaleRecord.Called to the functions of a scope.
func (c *objectCache) markCalledFunctions(scope string, all scaleRecords) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespacesOf(scope) {
		for key, w := range ns.workloads {
			if called := all[w.recordKey()].Called; called != w.wasCalled {
				w.wasCalled = called
				c.publishFunction(ns, key.name)
			}
		}
	}
}

// CountRequestsWith sets the source of the number of requests that a function has had through this instance.
// It must be called before Run.
func (p *Provider) CountRequestsWith(count func(function.Ref) uint64) { p.requests = count }

// reconcileScaleRecords keeps the records of a scope up to date until ctx is done. On the leader it also gives workloads
// their replicas back.
func (p *Provider) reconcileScaleRecords(ctx context.Context, a *client.API, scope string) {
	viaService := map[string]uint64{} // by id, the requests that may have come through a Service
	for wait.Sleep(ctx, scaleRecordSyncInterval) == nil {
		if !p.cache.isListed(scope) {
			continue
		}
		workloads, called, leader := map[string]workloadState{}, []string{}, p.IsLeader()
		for _, w := range p.cache.workloadStates(scope) {
			workloads[w.recordKey()] = w
			switch {
			case w.hasService:
				viaService[w.recordKey()] = p.requests(w.ref)
			case w.lacksService && p.requests(w.ref) > viaService[w.recordKey()]:
				called = append(called, w.recordKey())
			}
		}
		maps.DeleteFunc(viaService, func(id string, _ uint64) bool { return workloads[id].spec == nil })
		editing, cancel := context.WithTimeout(ctx, client.WriteTimeout)
		all, err := p.editScaleRecords(editing, a, scope, func(all scaleRecords) {
			for _, id := range called {
				r := all[id]
				r.Called = true
				all[id] = r
			}
			if leader {
				all.dropOutdated(workloads)
				all.putOwnReplicas(workloads)
			}
		})
		cancel()
		if err != nil {
			continue // it is logged
		}
		p.cache.markCalledFunctions(scope, all)
		for id, r := range all {
			if w := workloads[id]; leader && r.Replicas > 0 && w.served && w.spec == nil {
				p.restoreReplicas(ctx, w.scaleTarget, r.Replicas)
			}
		}
	}
}

func (all scaleRecords) dropOutdated(workloads map[string]workloadState) {
	for id, r := range all {
		if w, found := workloads[id]; !found {
			delete(all, id)
		} else if w.replicas > 0 && w.generation > r.Generation {
			all[id] = scaleRecord{Called: r.Called}
		}
	}
}

// restoreReplicas starts a workload that weir has scaled to zero, and that is no function any more. After an error,
// reconcileScaleRecords calls it again.
func (p *Provider) restoreReplicas(ctx context.Context, t scaleTarget, replicas int) {
	if p.updateReplicas(ctx, t, replicas, isAtZero) != nil {
		return
	}
	message := fmt.Sprintf("weir had scaled this %s to zero, but it is no longer a function, so no request would start it. "+
		"It has its replicas back: %d.", t.kind, replicas)
	p.cfg.Log.Info(message, "workload", t.ref.String())
	p.events.Send(t.objectRef(), function.Event{Reason: "ReplicasRestored", Message: message})
}
