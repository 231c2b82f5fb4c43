package kube

import (
	"sync"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/scale/providertest"
)

//test:slow
func TestRefusedReplicasLeaveWeirItsQuota(t *testing.T) {
	for name, c := range map[string]struct {
		pods, want int
		zero       string
	}{
		"some pods":       {pods: 2, want: 2, zero: "true"},
		"no pod":          {pods: 0, want: 0, zero: "true"},
		"may not be at 0": {pods: 0, want: 1, zero: "false"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kindDeployments)
			ref := p.ref("f")
			p.make(t, providertest.Function{Name: "f", Replicas: c.pods, Settings: map[string]string{"weir/function": "true", "weir/zero": c.zero}})
			l := p.start(t).waitSynced(t)
			eventually(t, "a complete rollout", func() bool {
				fn := l.function(t, ref)
				return len(fn.Pods) == c.pods && !fn.ZeroBlocker.Blocks() && l.IsLeader()
			})
			p.forbidPods(t)
			p.resize(t, ref, 5)
			eventually(t, "the refusal", func() bool { return isQuotaRefusal(l.function(t, ref).Message) })
			if all := l.cache.withdrawals("other"); len(all) > 0 {
				t.Errorf("a weir in another namespace withdraws %v", all)
			}
			l.stop()
			if replicas, pods := int(*p.live(t, "f").Spec.Replicas), p.podCount(t, ref); replicas != c.want || pods != c.pods {
				t.Errorf("%d replicas and %d pods, want %d and %d; the log: %q", replicas, pods, c.want, c.pods, l.log.all())
			}
		})
	}
}

// A renewal of the Lease with the scale records may be under way when weir is told to stop.
//
//test:slow
func TestWithdrawalSurvivesAChangeOfTheLease(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	ref := p.ref("f")
	p.make(t, providertest.Function{Name: "f", Settings: map[string]string{"weir/function": "true", "weir/zero": "true"}})
	l := p.start(t).waitSynced(t)
	eventually(t, "a leader with a Lease", func() bool {
		return !l.function(t, ref).ZeroBlocker.Blocks() && l.IsLeader() && l.namespaceLeases.RenewedOwnLease(p.namespace) != nil
	})
	p.forbidPods(t)
	p.resize(t, ref, 5)
	eventually(t, "the refusal", func() bool { return isQuotaRefusal(l.function(t, ref).Message) })

	records := l.records[p.namespace]
	records.mu.Lock()
	unlock := sync.OnceFunc(records.mu.Unlock)
	defer unlock()
	go l.stop()
	eventually(t, "the withdrawal has begun", func() bool {
		for range records.waiting.Range {
			return true
		}
		return false
	})
	_, err := p.admin.CoordinationV1().Leases(p.namespace).Patch(t.Context(), l.namespaceLeases.RenewedOwnLease(p.namespace).Name,
		types.MergePatchType, []byte(`{"metadata": {"labels": {"changed": "yes"}}}`), metav1.PatchOptions{})
	must(t, err)
	unlock()
	l.stop()
	if replicas := p.replicas(t, "f"); replicas != 0 {
		t.Errorf("%d replicas, want 0; the log: %q", replicas, l.log.all())
	}
}
