package kube

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

var labelsOfF = map[string]string{"app": "f"}

// scheduledPod is an hour old, and has just got a node.
func scheduledPod(name string) *corev1.Pod {
	p := livePod("ns", name, name, labelsOfF, workloadKey{})
	p.CreationTimestamp = metav1.NewTime(time.Now().Add(-time.Hour))
	p.Spec = corev1.PodSpec{NodeName: "node3", Containers: []corev1.Container{podtest.Container("app")}}
	p.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{
		{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()},
	}}
	return p
}

func runningPod(name string) *corev1.Pod {
	p := scheduledPod(name)
	podtest.SetRunning(p, "198.51.100.7")
	return p
}

// cacheOfF returns a cache with the Deployment f, and a function that returns f.
func cacheOfF() (*objectCache, func() *function.Function, *sentEvents) {
	v, f, events := newTestCache("ns")
	v.putWorkload(readDeployment(deployment("ns", "f", "u", labelsOfF, marked)))
	listAll(v, "ns")
	return v, f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function, events
}

func TestSilentNodeIsNamed(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*corev1.Pod)
		want   string
	}{
		"marked by Kubernetes": {func(*corev1.Pod) {}, "node3"},
		"ready":                {func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionTrue }, ""},
		"fails its probe":      {func(p *corev1.Pod) { p.Status.Conditions[1].Status = corev1.ConditionFalse }, ""},
		"waits for a gate":     {func(p *corev1.Pod) { p.Status.Conditions[0].Reason = "ReadinessGatesNotReady" }, ""},
		"has no node":          {func(p *corev1.Pod) { p.Spec.NodeName, p.Status = "", corev1.PodStatus{} }, ""},
	} {
		v, f, events := cacheOfF()
		pod := runningPod("p")
		podtest.LoseNode(pod)
		row.change(pod)
		v.putPod(readPod(pod))
		got, silent := f().Pods[0], row.want != ""
		if got.UnreachableNode != row.want || strings.Contains(got.Message, "node3") != silent || slices.Contains(events.all, "Deployment f NodeSilent") != silent {
			t.Errorf("%s: %+v, Events %q", name, got, events.all)
		}
		v.putPod(readPod(runningPod("p")))
		if got := f().Pods[0]; got.UnreachableNode+got.Reason != "" {
			t.Errorf("%s: after the node's return: %+v", name, got)
		}
	}
}

func TestUnreportedPodsAreReplacedTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, f, _ := cacheOfF()
		for i, name := range []string{"a", "b", "c", "d"} {
			v.putPod(readPod(scheduledPod(name)))
			time.Sleep(firstPodStatusTimeout - time.Second)
			v.republishWithUnreportedPods()
			if f().Pods[i].UnreachableNode != "" {
				t.Errorf("pod %s had no time to be reported", name)
			}
			time.Sleep(time.Second)
			v.republishWithUnreportedPods()
			if p := f().Pods[i]; (p.UnreachableNode != "") != (i < 2) {
				t.Errorf("pod %s: %+v", name, p)
			}
		}
	})
}

func TestExclusiveWorkloads(t *testing.T) {
	d := deployment("ns", "f", "u", labelsOfF, marked)
	exclusive := func(o parsedObject) bool { return o.workload.toFunction(false).Exclusive }
	if exclusive(readDeployment(d)) {
		t.Error("a plain Deployment is exclusive")
	}
	d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
	if !exclusive(readDeployment(d)) || !exclusive(readStatefulSet(statefulSet("ns", "f", "u", labelsOfF))) {
		t.Error("one writer or a StatefulSet is not exclusive")
	}
}
