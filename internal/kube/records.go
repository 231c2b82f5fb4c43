package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/leases"
)

// scaleRecordsAnnotation is the annotation of a Lease with the records of its scope, as JSON. They are not kept in the
// workloads, because a rollback replaces their annotations, a StatefulSet's controller drops foreign conditions, and weir
// may not edit them. A Lease holds 256 KiB, or about 8,000 records. Another format needs another key.
const scaleRecordsAnnotation = "weir/workloads-v1"

// conflictRetryDelay is how long a write waits after a conflict, until the watch has reported the new version.
const conflictRetryDelay = 50 * time.Millisecond

// scaleRecord is what weir must remember of a workload when it restarts.
type scaleRecord struct {
	// Replicas is how many it had when weir scaled it to zero, or 0. It is stored before that write, which is
	// based on Generation. It is outdated once a later generation has replicas.
	Replicas   int   `json:"r,omitempty"`
	Generation int64 `json:"g,omitempty"`
	// Called: it had a request through the gateway while it had no Service.
	Called bool `json:"c,omitempty"`
	// Own is the last number of replicas above zero of a workload that keeps its own, and otherwise 0.
	Own int `json:"o,omitempty"`
}

// scaleRecords are stored by scaleTarget.recordKey.
type scaleRecords map[string]scaleRecord

// recordKey is the last group of the UID, which has 48 random bits.
func (t *scaleTarget) recordKey() string { return string(t.uid[max(0, len(t.uid)-12):]) }

// recordWriter coordinates the writes to the records of one scope.
type recordWriter struct {
	mu sync.Mutex // held while they are edited
	// waiting has a *scaleTarget as a key for each function that waits for its record. One write stores them all.
	waiting sync.Map
}

// storedRecords returns nil if the Lease is nil or has no valid records.
func storedRecords(lease *coordinationv1.Lease) (all scaleRecords) {
	if lease == nil || json.Unmarshal([]byte(lease.Annotations[scaleRecordsAnnotation]), &all) != nil {
		return nil
	}
	return all
}

// put keeps the record of a later generation, because the write for t will then fail.
func (all scaleRecords) put(t *scaleTarget) {
	if old := all[t.recordKey()]; old.Generation <= t.generation {
		all[t.recordKey()] = scaleRecord{Replicas: t.replicas, Generation: t.generation, Called: old.Called, Own: old.Own}
	}
}

func (all scaleRecords) has(t *scaleTarget) bool {
	r := all[t.recordKey()]
	return r.Replicas == t.replicas && r.Generation == t.generation
}

// editScaleRecords changes the records of a scope, and returns them. edit may be called several times. Without the
// permission for Leases, nothing is stored.
func (p *Provider) editScaleRecords(ctx context.Context, a *client.API, scope string, edit func(scaleRecords)) (scaleRecords, error) {
	p.records[scope].mu.Lock()
	defer p.records[scope].mu.Unlock()
	for retries := client.NewConflictRetries(); ; {
		lease := p.namespaceLeases.RenewedOwnLease(scope)
		all := storedRecords(lease)
		stored := all != nil
		if !stored {
			all = p.cache.initialScaleRecords(scope)
		}
		before := maps.Clone(all)
		edit(all)
		maps.DeleteFunc(all, func(_ string, r scaleRecord) bool { return r == scaleRecord{} })
		if lease == nil || stored && maps.Equal(all, before) {
			return all, nil
		}
		text, _ := json.Marshal(all) // numbers and booleans cannot fail
		metav1.SetMetaDataAnnotation(&lease.ObjectMeta, scaleRecordsAnnotation, string(text))
		call := client.APIRequest{Verb: "update", Resource: leases.RBACResource, Namespace: lease.Namespace}
		written, err := a.Leases.Leases(lease.Namespace).Update(ctx, lease, metav1.UpdateOptions{})
		p.errors.Observe(call, err)
		if err == nil {
			p.namespaceLeases.Put(written)
			return all, nil
		}
		if !apierrors.IsConflict(err) || !retries.Allow() || wait.Sleep(ctx, conflictRetryDelay) != nil {
			return nil, errors.New(call.Wrap(err).Error()) // not a conflict or deletion of the function
		}
	}
}

// initialScaleRecords are those of a Lease that has none, as after an installation: it takes over the functions
// that an earlier weir has scaled to zero.
func (c *objectCache) initialScaleRecords(scope string) scaleRecords {
	all := scaleRecords{}
	for _, w := range c.workloadStates(scope) {
		if w.replicas == 0 && w.spec != nil && w.spec.ScaleToZero {
			all[w.recordKey()] = scaleRecord{Replicas: max(w.spec.Min, w.ownReplicas), Generation: w.generation}
		}
	}
	return all
}

// recordScaleToZero stores the replicas of a function that is about to be scaled to zero.
func (p *Provider) recordScaleToZero(ctx context.Context, a *client.API, t scaleTarget) error {
	scope := p.namespaceLeases.ScopeOf(t.ref.Namespace)
	if p.namespaceLeases.RenewedOwnLease(scope) == nil { // the permission may have just returned
		p.namespaceLeases.Renew(ctx, a.Leases, scope, false)
	}
	if storedRecords(p.namespaceLeases.RenewedOwnLease(scope)).has(&t) {
		return nil // the last attempt has stored it, and may have expired over that
	}
	waiting := &p.records[scope].waiting
	waiting.Store(&t, nil)
	defer waiting.Delete(&t)
	_, err := p.editScaleRecords(ctx, a, scope, func(all scaleRecords) {
		if all.has(&t) {
			return
		}
		for key := range waiting.Range {
			all.put(key.(*scaleTarget))
		}
	})
	if err != nil {
		return fmt.Errorf("store the replicas of %s for a rollback: %w", t.ref, err)
	}
	return nil
}
