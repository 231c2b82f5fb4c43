package kube

import (
	"cmp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

const (
	readyPod    = "conditions: [{type: Ready, status: 'True'}]"
	loadingPod  = "containerStatuses: [{name: f, state: {running: {}}}]"
	secretless  = "containerStatuses: [{name: f, state: {waiting: {reason: CreateContainerConfigError}}}]"
	nodelessPod = "conditions: [{type: PodScheduled, status: 'False', reason: Unschedulable}]"
)

// rollout is a Deployment with one replica, and a progress deadline of a minute.
type rollout struct {
	recreates bool
	revision  string
	// complete: Kubernetes has called a rollout successful, and does not take that back.
	complete bool
	// pods has the status of one pod for each revision.
	pods map[string]string
	// startupProbe is that of their container, or "".
	startupProbe string
}

// publish returns what a cache says about the rollout at once, and after its deadline.
func (r rollout) publish(t *testing.T) (before, after *function.Function) {
	v, f, _ := newTestCache("ns")
	listAll(v, "ns")
	app := map[string]string{"app": "f"}
	d := deployment("ns", "f", "u", app, map[string]string{"weir/function": "true", revisionKey: r.revision})
	d.Spec.Replicas = new(int32(1))
	d.Spec.ProgressDeadlineSeconds = new(int32(60))
	d.Spec.Strategy = appsv1.DeploymentStrategy{RollingUpdate: new(appsv1.RollingUpdateDeployment)}
	if r.recreates {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}
	progress := appsv1.DeploymentCondition{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionTrue, Reason: "ReplicaSetUpdated"}
	if r.complete {
		progress.Reason = "NewReplicaSetAvailable"
	}
	d.Status = appsv1.DeploymentStatus{ObservedGeneration: d.Generation, Replicas: int32(len(r.pods)), UpdatedReplicas: 1, Conditions: []appsv1.DeploymentCondition{progress}}
	v.putWorkload(readDeployment(d))
	for revision, status := range r.pods {
		p := podtest.FromYAML(t, "containers: [{name: f, startupProbe: "+cmp.Or(r.startupProbe, "null")+"}]", status)
		if status != nodelessPod {
			p.Spec.NodeName = "node"
		}
		p.ObjectMeta = livePod("ns", revision, revision, app, workloadKey{kindReplicaSets, "f-" + revision}).ObjectMeta
		p.Labels["pod-template-hash"] = revision
		p.CreationTimestamp = metav1.Now()
		for _, s := range p.Status.ContainerStatuses {
			if s.State.Running != nil {
				s.State.Running.StartedAt = metav1.Now()
			}
		}
		v.putPod(readPod(p))
		v.putReplicaSet(types.NamespacedName{Namespace: "ns", Name: "f-" + revision}, replicaSet{owner: workloadKey{kindDeployments, "f"}, revision: revision})
	}
	entry := f.Get(function.Ref{Name: "f", Namespace: "ns"})
	before = entry.Function()
	time.Sleep(time.Minute)
	v.republishWithOverduePods()
	return before, entry.Function()
}

func TestRolloutPreventsZeroOnlyForAVersionThatMayWork(t *testing.T) {
	type pods = map[string]string
	for name, c := range map[string]struct {
		rollout
		before, after bool // its deadline
	}{
		"first version loads":            {rollout{revision: "1", pods: pods{"1": loadingPod}}, true, false},
		"first version fails":            {rollout{revision: "1", pods: pods{"1": secretless}}, false, false},
		"first and second version fail":  {rollout{revision: "2", pods: pods{"1": secretless, "2": secretless}}, false, false},
		"old version serves":             {rollout{revision: "2", pods: pods{"1": readyPod, "2": secretless}}, true, true},
		"old version waits for a node":   {rollout{revision: "2", pods: pods{"1": nodelessPod, "2": secretless}}, true, true},
		"Recreate tries a new version":   {rollout{recreates: true, revision: "2", pods: pods{"2": loadingPod}}, true, false},
		"Recreate fails after a wake-up": {rollout{recreates: true, revision: "2", complete: true, pods: pods{"2": secretless}}, false, false},
		"Recreate after an eviction":     {rollout{recreates: true, revision: "2", complete: true, pods: pods{"2": nodelessPod}}, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			before, after := c.publish(t)
			if before.ZeroBlocker.Blocks() != c.before || after.ZeroBlocker.Blocks() != c.after {
				t.Errorf("%s: blocked by %q before the deadline, and by %q after it", name, before.ZeroBlocker, after.ZeroBlocker)
			}
		})
	}
}

func TestHangingVersionFailsAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before, after := rollout{revision: "2", pods: map[string]string{"1": readyPod, "2": loadingPod}}.publish(t)
		if v := after.FailedVersion; before.FailedVersion.Cause != "" || v.Cause != overdueReason || v.Deadline != time.Minute || !strings.Contains(v.Details, "not ready after 1m") {
			t.Errorf("got %+v before the deadline, and %+v after it", before.FailedVersion, v)
		}
	})
}

func TestStartupProbeOutlastsTheDeadlineUnlessAnotherPodServes(t *testing.T) {
	type pods = map[string]string
	const long, short = "{periodSeconds: 10, failureThreshold: 180}", "{periodSeconds: 10, failureThreshold: 3}"
	for name, c := range map[string]struct {
		rollout
		fails bool
	}{
		"woken from zero":    {rollout{revision: "2", startupProbe: long, pods: pods{"2": loadingPod}}, false},
		"Recreate":           {rollout{recreates: true, revision: "2", startupProbe: long, pods: pods{"2": loadingPod}}, false},
		"its probe is short": {rollout{revision: "2", startupProbe: short, pods: pods{"2": loadingPod}}, true},
		"old version serves": {rollout{revision: "2", startupProbe: long, pods: pods{"1": readyPod, "2": loadingPod}}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, after := c.publish(t)
			if fails := after.FailedVersion.Cause != ""; fails != c.fails {
				t.Errorf("%s: got %+v", name, after.FailedVersion)
			}
			if !c.fails && !after.ZeroBlocker.Blocks() {
				t.Errorf("%s: it may be scaled to zero", name)
			}
		})
	}
}
