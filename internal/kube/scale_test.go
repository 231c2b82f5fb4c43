package kube

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// weir's own write counts at once, until the watch reports a newer version.
func TestPendingWrite(t *testing.T) {
	v, _, _ := newTestCache("ns")
	listAll(v, "ns")
	ref := function.Ref{Name: "f", Namespace: "ns"}
	seen := func(version string, generation int64, replicas int32) {
		d := deployment("ns", "f", "u", map[string]string{"app": "f"}, marked)
		d.ResourceVersion, d.Generation, d.Spec.Replicas = version, generation, &replicas
		v.putWorkload(readDeployment(d))
	}
	expect := func(when, version string, generation int64, replicas int) scaleTarget {
		t.Helper()
		got, err := v.latestTarget(ref)
		if err != nil || got.version != version || got.generation != generation || got.replicas != replicas {
			t.Errorf("%s: %+v, %v; expected version %s, generation %d, replicas %d", when, got, err, version, generation, replicas)
		}
		return got
	}
	seen("9", 4, 1)
	before := expect("first version", "9", 4, 1)
	v.recordWrite(before.afterWrite("10", 0)) // newer, although "10" < "9" as a string
	expect("after the write", "10", 0, 0)
	seen("9", 4, 1)
	expect("the old version again", "10", 0, 0)
	seen("10", 5, 0)
	expect("the written version", "10", 5, 0)
	v.recordWrite(before.afterWrite("8", 7))
	expect("an older write", "10", 5, 0)
	seen("11", 6, 3)
	expect("a write by another client", "11", 6, 3)
}

// Repeated wake-ups of a function cause a single request, even before the watch has reported the
// write, and none if it is running.
//
//test:slow
func TestWakeIsOneRequest(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	user := "system:serviceaccount:" + p.namespace + ":weir"
	for range 300 {
		must(t, l.Wake(t.Context(), ref, 1))
	}
	eventually(t, "a pod", func() bool { pods := l.function(t, ref).Pods; return len(pods) == 1 && pods[0].Ready })
	for range 300 {
		must(t, l.Wake(t.Context(), ref, 1))
	}
	if calls := p.audit(t, user, `"deployments"`, `"name":"f"`); len(calls) != 1 || !strings.Contains(calls[0], `"verb":"update"`) || !strings.Contains(calls[0], `"code":200`) {
		t.Errorf("%d requests for 600 wake-ups, expected one update:\n%s", len(calls), strings.Join(calls, "\n"))
	}
	for _, request := range p.audit(t, user) {
		if !strings.Contains(request, `"userAgent":"weir/test (linux/`) {
			t.Errorf("a request without weir's user agent: %s", request)
		}
	}
}

// Changes of the object's status cause conflicts, which Scale and Wake resolve.
//
//test:slow
func TestScaleDuringStatusUpdates(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	ctx, cancel := context.WithCancel(t.Context())
	var churn sync.WaitGroup
	var began atomic.Pointer[time.Time] // of the present write
	began.Store(new(time.Now()))
	churn.Go(func() {
		for ctx.Err() == nil {
			// More often than any controller writes. On a busy machine every attempt may meet a change,
			// so they end before weir gives up.
			start := time.Now()
			if start.Sub(*began.Load()) < client.ConflictTimeout/5 {
				p.touchStatus(t, kindDeployments, ref)
			}
			time.Sleep(max(5*time.Millisecond, 4*time.Since(start)))
		}
	})
	stop := func() { cancel(); churn.Wait() }
	defer stop()
	var want []providertest.Write
	for replicas := range 15 {
		next := replicas%3 + 1
		if replicas%5 == 4 {
			next = 0
		}
		old := l.function(t, ref)
		if old.Replicas == next {
			continue
		}
		began.Store(new(time.Now()))
		must(t, l.Scale(t.Context(), ref, next, old.Version))
		want = append(want, providertest.Write{Old: old.Replicas, New: next})
		eventually(t, "the write", func() bool { return l.function(t, ref).Replicas == next })
		if next == 0 {
			began.Store(new(time.Now()))
			must(t, l.Wake(t.Context(), ref, 1))
			want = append(want, providertest.Write{Old: 0, New: 1})
			eventually(t, "the wake", func() bool { return l.function(t, ref).Replicas == 1 })
		}
	}
	stop()
	meta, _ := p.get(t, "f")
	if got := p.writes.read(t, meta); !slices.Equal(got, want) {
		t.Errorf("written %v, expected %v", got, want)
	}
	if met := p.audit(t, "serviceaccount:"+p.namespace+":weir", `"code":409`, "/scale"); len(met) == 0 {
		t.Error("there was no conflict, so the test shows nothing")
	}
	if logged := l.log.matching("onflict"); len(logged) != 0 {
		t.Errorf("conflicts were logged: %q", logged)
	}
}

// A decision must not be applied if another instance of weir has woken the function meanwhile.
//
//test:slow
func TestScaleConflictsWithWake(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	deciding, other := p.start(t).waitSynced(t), p.start(t).waitSynced(t)
	ref := p.ref("f")
	for range 5 {
		eventually(t, "one replica", func() bool { return deciding.function(t, ref).Replicas == 1 && other.function(t, ref).Replicas == 1 })
		decided := deciding.function(t, ref).Version
		// After this the number of replicas is the same as before.
		must(t, other.Scale(t.Context(), ref, 0, other.function(t, ref).Version))
		must(t, other.Wake(t.Context(), ref, 1))
		if err := deciding.Scale(t.Context(), ref, 0, decided); !errors.Is(err, function.ErrConflict) {
			t.Fatalf("scaled down by a decision from before the wake-up: %v", err)
		}
	}
}

// An API server that stalls during an attempt uses up the time for all of them.
//
//test:slow
func TestScaleIsRepeatedAfterAStall(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	first, err := l.cache.latestTarget(ref)
	must(t, err)
	const stalled = 3
	attempt := 0
	must(t, l.updateReplicas(t.Context(), first, 2, func(scaleTarget) (bool, error) {
		if attempt++; attempt <= stalled {
			p.touchStatus(t, kindDeployments, ref)
		}
		if attempt == stalled {
			time.Sleep(client.ConflictTimeout)
		}
		return true, nil
	}))
}

//test:slow
func TestRecordsAreStoredAfterAStall(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	l := p.start(t).waitSynced(t)
	eventually(t, "the claim", func() bool { return l.namespaceLeases.RenewedOwnLease(p.namespace) != nil })
	stall := sync.OnceFunc(func() {
		_, err := p.admin.CoordinationV1().Leases(p.namespace).Patch(t.Context(), "functions."+p.namespace+".weir",
			types.MergePatchType, []byte(`{"metadata":{"labels":{"changed":"yes"}}}`), metav1.PatchOptions{})
		must(t, err)
		time.Sleep(client.ConflictTimeout)
	})
	_, err := l.editScaleRecords(t.Context(), l.api.Load(), p.namespace, func(all scaleRecords) {
		stall()
		all["f"] = scaleRecord{Replicas: 2}
	})
	must(t, err)
}

// An object that weir has read may be ahead of the watch by a change of its status alone.
//
//test:slow
func TestVersionHoldsAfterARead(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	stale, err := l.cache.latestTarget(ref)
	must(t, err)
	p.resize(t, ref, 1)
	eventually(t, "the new replicas", func() bool { return l.function(t, ref).Replicas == 1 })
	version := l.function(t, ref).Version
	l.stop() // its watch stays behind
	p.touchStatus(t, kindDeployments, ref)
	_, err = l.fetchScaleTarget(t.Context(), stale)
	must(t, err)
	must(t, l.Scale(t.Context(), ref, 2, version))
}
