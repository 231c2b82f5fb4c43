package kube

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func TestWhichPodsMakeAFailedVersion(t *testing.T) {
	const (
		ready         = "conditions: [{type: Ready, status: 'True'}]"
		slow          = "containerStatuses: [{name: f, state: {running: {}}}]"
		crashed       = "containerStatuses: [{name: f, state: {terminated: {reason: Error, exitCode: 3}}}]"
		restarted     = "containerStatuses: [{name: f, restartCount: 1, state: {running: {}}, lastState: {terminated: {reason: Error, exitCode: 3}}}]"
		throttled     = "containerStatuses: [{name: f, state: {waiting: {reason: ErrImagePull, message: pull QPS exceeded}}}]"
		unschedulable = "conditions: [{type: PodScheduled, status: 'False', reason: Unschedulable}]"
	)
	// Each step has the name of a pod, which begins with its revision, and its status.
	for name, c := range map[string]struct {
		steps [][2]string
		want  string
	}{
		"slow":                      {[][2]string{{"1", ready}, {"2", slow}}, ""},
		"throttled pull":            {[][2]string{{"1", ready}, {"2", throttled}}, ""},
		"crash":                     {[][2]string{{"1", ready}, {"2", crashed}}, "Error, exit code 3"},
		"next attempt":              {[][2]string{{"1", ready}, {"2", restarted}}, "Error, exit code 3"},
		"crash of an old pod":       {[][2]string{{"1", crashed}, {"2", slow}}, ""},
		"crash after the start":     {[][2]string{{"1", ready}, {"2", ready}, {"2", crashed}}, ""},
		"another new pod has begun": {[][2]string{{"1", ready}, {"2a", crashed}, {"2b", ready}}, ""},
		"no node":                   {[][2]string{{"1", ready}, {"2", unschedulable}}, "Unschedulable"},
		"no node, and a crash":      {[][2]string{{"1", ready}, {"2a", unschedulable}, {"2b", crashed}}, "Error, exit code 3"},
		"an old pod makes room":     {[][2]string{{"1-stopping", ready}, {"2", unschedulable}}, ""},
	} {
		v, f, _ := newTestCache("ns")
		listAll(v, "ns")
		app := map[string]string{"app": "f"}
		d := deployment("ns", "f", "u", app, map[string]string{"weir/function": "true", revisionKey: "2"})
		d.Spec.Strategy.RollingUpdate = new(appsv1.RollingUpdateDeployment)
		d.Status.Replicas, d.Status.UpdatedReplicas = 2, 1
		v.putWorkload(readDeployment(d))
		for _, step := range c.steps {
			p, revision := podtest.FromYAML(t, "containers: [{name: f}]", step[1]), step[0][:1]
			p.ObjectMeta = livePod("ns", step[0], step[0], app, workloadKey{kindReplicaSets, "f-" + revision}).ObjectMeta
			p.Labels["pod-template-hash"] = revision
			if strings.HasSuffix(p.Name, "stopping") {
				p.DeletionTimestamp = new(metav1.Now())
			}
			v.putPod(readPod(p))
			v.putReplicaSet(types.NamespacedName{Namespace: "ns", Name: "f-" + revision}, replicaSet{owner: workloadKey{kindDeployments, "f"}, revision: revision})
		}
		got := f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().FailedVersion
		if got.Cause != c.want || strings.Contains(got.Remedy, "Recreate") != (name == "no node") {
			t.Errorf("%s: got %+v, want the cause %q", name, got, c.want)
		}
		if hasFailed := c.want != "" && name != "no node"; strings.Contains(got.Remedy, "go back") != hasFailed {
			t.Errorf("%s: the remedy is %q", name, got.Remedy)
		}
	}
}

// TestFailedVersionFollowsRollout uses the real controllers.
//
//test:slow
func TestFailedVersionFollowsRollout(t *testing.T) {
	for _, kind := range []string{kindDeployments, kindStatefulSets} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kind)
			p.make(t, providertest.Function{Name: "f", Replicas: 2, Settings: settings()})
			l, api := p.start(t).waitSynced(t), p.admin.CoreV1().Pods(p.namespace)
			now := func() *function.Function { return l.function(t, p.ref("f")) }
			isUnready := func(p function.Pod) bool { return !p.Ready || p.Stopping }
			waitHealthy := func() {
				eventually(t, "two ready pods, and no failure", func() bool {
					fn := now()
					return len(fn.Pods) == 2 && !slices.ContainsFunc(fn.Pods, isUnready) && fn.FailedVersion.Cause == "" && fn.ZeroBlocker != incompleteRolloutBlocker
				})
			}
			deploy := func(label string) {
				must(t, p.admin.AppsV1().RESTClient().Patch(types.MergePatchType).Namespace(p.namespace).Resource(strings.ToLower(kind)+"s").Name("f").
					Body([]byte(`{"spec":{"template":{"metadata":{"labels":{"`+manualStatus+`":`+label+`}}}}}`)).Do(t.Context()).Error())
			}
			waitHealthy()

			deploy(`"yes"`)
			var bad *corev1.Pod
			eventually(t, "a new pod without its image", func() bool {
				list, err := api.List(t.Context(), metav1.ListOptions{LabelSelector: manualStatus})
				if err != nil || len(list.Items) == 0 {
					return false
				}
				bad = &list.Items[0]
				bad.Status.ContainerStatuses = []corev1.ContainerStatus{podtest.Waiting("main", "ImagePullBackOff", "not found")}
				_, err = api.UpdateStatus(t.Context(), bad, metav1.UpdateOptions{})
				return err == nil
			})
			eventually(t, "the failure", func() bool { return now().FailedVersion.Cause == "ImagePullBackOff" })
			t.Logf("%+v", now().FailedVersion)
			for _, pod := range now().Pods {
				if pod.Outdated == (pod.Name == bad.Name) {
					t.Errorf("%s: outdated is %t", pod.Name, pod.Outdated)
				}
			}
			later := p.start(t).waitSynced(t)
			eventually(t, "the failure in a new instance", func() bool { return later.function(t, p.ref("f")).FailedVersion.Cause != "" })

			deploy("null")
			eventually(t, "the rollback", func() bool { return now().FailedVersion.Cause == "" })
			_ = api.Delete(t.Context(), bad.Name, metav1.DeleteOptions{}) // a Deployment does that itself
			waitHealthy()

			p.forbidPods(t)
			if kind == kindDeployments {
				p.resize(t, p.ref("f"), 0)
				eventually(t, "zero", func() bool { return len(now().Pods) == 0 })
				p.resize(t, p.ref("f"), 1)
				eventually(t, "the quota", func() bool { return now().Reason == "FailedCreate" })
				if v := now().FailedVersion; v.Cause != "" {
					t.Errorf("a failed wake-up counts as a failed version: %+v", v)
				}
			}
			deploy(`"again"`)
			eventually(t, "the rejected pod", func() bool { return now().FailedVersion.Cause == "FailedCreate" })
		})
	}
}
