package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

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
}

// scaleRecords are stored by scaleTarget.recordKey.
type scaleRecords map[string]scaleRecord

// recordKey is the last group of the UID, which has 48 random bits.
func (t *scaleTarget) recordKey() string { return string(t.uid[max(0, len(t.uid)-12):]) }

// editScaleRecords changes the records of a scope, and returns them. edit may be called several times. Without the
// permission for Leases, nothing is stored.
func (p *Provider) editScaleRecords(ctx context.Context, a *client.API, scope string, edit func(scaleRecords)) (scaleRecords, error) {
	p.recordsMu[scope].Lock()
	defer p.recordsMu[scope].Unlock()
	for retries := client.NewConflictRetries(); ; {
		lease, all := p.namespaceLeases.RenewedOwnLease(scope), scaleRecords{}
		stored := lease != nil && json.Unmarshal([]byte(lease.Annotations[scaleRecordsAnnotation]), &all) == nil && all != nil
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
			all[w.recordKey()] = scaleRecord{Replicas: w.spec.Min, Generation: w.generation}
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
	_, err := p.editScaleRecords(ctx, a, scope, func(all scaleRecords) {
		all[t.recordKey()] = scaleRecord{t.replicas, t.generation, all[t.recordKey()].Called}
	})
	if err != nil {
		return fmt.Errorf("store the replicas of %s for a rollback: %w", t.ref, err)
	}
	return nil
}
