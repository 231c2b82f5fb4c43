package kube

import (
	"cmp"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// A further pod of a workload with a lasting volume would overwrite the files of the others, or lack them, and a removed
// one takes its files away. So until it has weir/max, weir only scales it to zero and back. Its own number of replicas is
// the last one above zero, whoever has set it, and its scaleRecord keeps that number while weir restarts.

// ownReplicasAdvice is function.Function.MaxAdvice.
const ownReplicasAdvice = "Its pods write to a lasting volume, so weir keeps their number. Change it with kubectl scale. " +
	"If any number of pods can share the data, as with a cache, set weir/max."

// hasValidMax reports whether the owner has chosen a maximum. A mistyped one must not allow the default.
func hasValidMax(src function.SpecSources, invalid []function.InvalidSetting) bool {
	key := src.EffectiveKey("weir/max")
	return key != "" && !slices.ContainsFunc(invalid, func(s function.InvalidSetting) bool { return s.Key == key })
}

// keepOwnReplicas makes the workload's own number of replicas the minimum and the maximum of fn. A higher weir/min
// raises both. Settings that would add pods only for a while do not.
func (c *objectCache) keepOwnReplicas(w *workload, fn *function.Function) {
	if !w.config.keepsOwnReplicas || fn.ExternallyScaled {
		return
	}
	record := c.scopeOf(w.ref.Namespace).records[w.recordKey()]
	own := cmp.Or(w.lastReplicas, record.Replicas, record.Own)
	spec := &fn.Spec
	fn.ManualMax = spec.Max // weir scale works like kubectl scale
	fn.MaxAdvice = ownReplicasAdvice
	spec.Min = max(own, spec.Min)
	spec.Max = spec.Min
}

// putScaleRecords stores the records of a scope, as its Lease has them.
func (c *objectCache) putScaleRecords(scope string, all scaleRecords) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.scopes[scope]; s != nil {
		s.records = all
	}
}

// putOwnReplicas updates scaleRecord.Own. It is stored while the workload runs, because a user may scale it to zero too.
func (all scaleRecords) putOwnReplicas(workloads map[string]workloadState) {
	for id, w := range workloads {
		r := all[id]
		switch {
		case w.ownReplicas > 0:
			r.Own = w.ownReplicas
		case w.replicas > 0:
			r.Own = 0
		}
		all[id] = r
	}
}
