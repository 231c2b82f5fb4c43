package kube

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// These tests use the real controllers.

func deployBadVersion(t *testing.T, p *testNamespace, strategy string) {
	_, err := p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), "f", types.MergePatchType,
		[]byte(`{"spec":{"strategy":{"rollingUpdate":{`+strategy+`}},"template":{"metadata":{"labels":{"`+manualStatus+`":"yes"}}}}}`), metav1.PatchOptions{})
	must(t, err)
}

// failNewPods gives the pods of the bad version the status of a missing image.
func failNewPods(t *testing.T, p *testNamespace) {
	setNewPods(t, p, corev1.PodPending, podtest.Waiting("main", "ImagePullBackOff", "not found"))
}

func crashNewPods(t *testing.T, p *testNamespace) {
	status := podtest.Waiting("main", "CrashLoopBackOff", "back-off")
	status.RestartCount, status.LastTerminationState.Terminated = 2, &corev1.ContainerStateTerminated{ExitCode: 1}
	setNewPods(t, p, corev1.PodRunning, status)
}

func setNewPods(t *testing.T, p *testNamespace, phase corev1.PodPhase, status corev1.ContainerStatus) {
	api := p.admin.CoreV1().Pods(p.namespace)
	list, err := api.List(t.Context(), metav1.ListOptions{LabelSelector: manualStatus})
	must(t, err)
	for _, pod := range list.Items {
		if pod.Status.ContainerStatuses == nil {
			pod.Status.Phase, pod.Status.ContainerStatuses = phase, []corev1.ContainerStatus{status}
			_, _ = api.UpdateStatus(t.Context(), &pod, metav1.UpdateOptions{}) // the caller tries again
		}
	}
}

func fewestReplicas(fn *function.Function, needed int) int {
	if fn.OldVersion == nil {
		return 0
	}
	return fn.OldVersion.FewestReplicas(needed)
}

//test:slow
func TestOldVersionFollowsTheReplicas(t *testing.T) {
	type state struct{ replicas, good, bad, fewest int }
	for name, c := range map[string]struct {
		strategy, denied string
		states           []state
	}{
		"default":       {"", "", []state{{1, 1, 1, 1}, {2, 2, 1, 1}, {4, 3, 2, 2}, {8, 6, 4, 4}, {4, 3, 2, 2}, {2, 2, 1, 1}, {1, 1, 1, 1}}},
		"no surge":      {`"maxSurge":0,"maxUnavailable":1`, "", []state{{2, 1, 1, 2}, {5, 4, 1, 2}, {2, 1, 1, 2}}},
		"no permission": {"", "replicasets/scale", []state{{1, 1, 1, 1}, {3, 2, 2, 2}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kindDeployments, without(c.denied, "update"))
			p.make(t, providertest.Function{Name: "f", Replicas: c.states[0].replicas, Settings: settings()})
			l := p.start(t).waitSynced(t)
			observe := func() state {
				failNewPods(t, p)
				fn := l.function(t, p.ref("f"))
				// No pod crashes, so the needed pods do not hold a reduction back.
				s := state{replicas: fn.Replicas, fewest: fewestReplicas(fn, fn.Replicas)}
				for _, pod := range fn.Pods {
					if pod.Ready && !pod.Stopping {
						s.good++
					} else if !pod.Stopping {
						s.bad++
					}
				}
				return s
			}
			eventually(t, "the first version", func() bool { return observe().good == c.states[0].replicas })
			deployBadVersion(t, p, c.strategy)
			for _, want := range c.states {
				p.resize(t, p.ref("f"), want.replicas)
				eventually(t, fmt.Sprintf("%+v", want), func() bool { return observe() == want })
			}
			if writes := l.log.matching("replicas move to the old one"); len(writes) > 2*len(c.states) {
				t.Errorf("weir fights with the controller: %q", writes)
			}
		})
	}
}

//test:slow
func TestReductionsLeaveTheNeededOldPodsIfTheNewOnesCrash(t *testing.T) {
	for _, c := range []struct{ from, needed, to int }{{4, 3, 4}, {5, 3, 5}, {5, 2, 2}, {8, 4, 5}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kindDeployments)
			p.make(t, providertest.Function{Name: "f", Replicas: c.from, Settings: settings()})
			l := p.start(t).waitSynced(t)
			now := func() *function.Function { return l.function(t, p.ref("f")) }
			ready := func() (names []string) {
				for _, pod := range now().Pods {
					if pod.Ready && !pod.Stopping {
						names = append(names, pod.Name)
					}
				}
				return names
			}
			eventually(t, "the first version", func() bool { return len(ready()) == c.from })
			deployBadVersion(t, p, "")
			stallsAt := func(replicas int) (r stalledRollout) {
				eventually(t, fmt.Sprintf("the rollout stalls at %d replicas", replicas), func() bool {
					crashNewPods(t, p)
					if r, _ = now().OldVersion.(stalledRollout); r.replicas != replicas || !r.settled || !r.crashes {
						return false
					}
					old, total := r.bounds(replicas)
					return r.good.replicas == old && r.total == total && len(ready()) == old
				})
				return r
			}
			r := stallsAt(c.from)
			for r.FewestReplicas(c.needed) < r.replicas {
				before, next := ready(), r.FewestReplicas(c.needed)
				p.resize(t, p.ref("f"), next)
				r = stallsAt(next)
				if kept := slices.DeleteFunc(ready(), func(name string) bool { return !slices.Contains(before, name) }); len(kept) < c.needed {
					t.Fatalf("the reduction to %d replicas has left %v of %v", next, kept, before)
				}
			}
			if r.replicas != c.to {
				t.Errorf("the reductions end at %d replicas", r.replicas)
			}
		})
	}
}

//test:slow
func TestStartingPodsAreNotMovedToTheOldVersion(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments, without("replicasets/scale", "update")) // so that a plan stays visible
	p.make(t, providertest.Function{Name: "f", Replicas: 1, Settings: settings()})
	l := p.start(t).waitSynced(t)
	now := func() *function.Function { return l.function(t, p.ref("f")) }
	movesReplicas := func() bool {
		return slices.ContainsFunc(l.cache.rebalancings(), func(r rebalancing) bool { return len(r.changes) > 0 })
	}
	eventually(t, "the first version", func() bool { return len(now().Pods) == 1 && now().ZeroBlocker != incompleteRolloutBlocker })
	deployBadVersion(t, p, "")
	eventually(t, "one failed pod", func() bool {
		failNewPods(t, p)
		return now().FailedVersion.Cause != ""
	})
	p.resize(t, p.ref("f"), 3)
	eventually(t, "a second new pod", func() bool { return len(now().Pods) == 4 && fewestReplicas(now(), 1) == 2 })
	if movesReplicas() {
		t.Error("the new version loses a pod while one is still starting")
	}
	eventually(t, "the move once that has failed too", func() bool {
		failNewPods(t, p)
		return movesReplicas()
	})
}

//test:slow
func TestVersionThatWasDeployedAtZero(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Replicas: 1, Settings: settings()})
	l := p.start(t).waitSynced(t)
	now := func() *function.Function { return l.function(t, p.ref("f")) }
	eventually(t, "the first version", func() bool { return len(now().Pods) == 1 && now().ZeroBlocker != incompleteRolloutBlocker })
	p.resize(t, p.ref("f"), 0)
	eventually(t, "zero", func() bool { return len(now().Pods) == 0 && now().UndoUntried == "" })
	deployBadVersion(t, p, "")
	eventually(t, "the advice", func() bool { return strings.Contains(now().UndoUntried, "rollout undo") })
	p.resize(t, p.ref("f"), 1)
	eventually(t, "the failure", func() bool {
		failNewPods(t, p)
		return now().FailedVersion.Cause == "ImagePullBackOff"
	})
	p.resize(t, p.ref("f"), 0)
	eventually(t, "the advice again", func() bool { return now().UndoUntried != "" })
	_, err := p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), "f", types.MergePatchType,
		[]byte(`{"spec":{"template":{"metadata":{"labels":{"`+manualStatus+`":null}}}}}`), metav1.PatchOptions{})
	must(t, err)
	eventually(t, "no advice after a rollback", func() bool { return now().UndoUntried == "" })
}
