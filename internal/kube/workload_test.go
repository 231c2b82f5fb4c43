package kube

import (
	"reflect"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestReadWorkload(t *testing.T) {
	replicas, yes := int32(3), true
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "f", UID: "u", ResourceVersion: "12", Generation: 4,
			Annotations: map[string]string{"weir/max": "7", corev1.LastAppliedConfigAnnotation: "long", "both": "object"},
			Labels:      map[string]string{"team": "a"},
		},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas,
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "f"}},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{
					Labels:      map[string]string{"app": "f", "faas_function": "f"},
					Annotations: map[string]string{"both": "template", "topic": "t", deletionCostKey: "-5"},
				},
				Spec: corev1.PodSpec{
					NodeSelector: map[string]string{"b": "2", "a": "1"},
					Volumes: []corev1.Volume{
						{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "key"}}},
						{VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
							{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "api"}}}, {},
							{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "key"}}},
						}}}},
					},
					Containers: []corev1.Container{{
						Name: "f", Image: "img:1",
						Env: []corev1.EnvVar{
							{Name: "fprocess", Value: "cat"}, {Name: "mode", Value: "http"},
							{Name: "password", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{Key: "k"}}},
						},
						Resources: corev1.ResourceRequirements{
							Limits:   corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi"), corev1.ResourceCPU: resource.MustParse("500m")},
							Requests: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("1")},
						},
						SecurityContext: &corev1.SecurityContext{ReadOnlyRootFilesystem: &yes},
					}},
				},
			},
		},
	}
	w := readDeployment(d).workload
	if w == nil {
		t.Fatal("not a function")
	}
	if w.replicas != 3 || w.config.deletionCost != "-5" || w.config.spec.Max != 7 || w.config.spec.Type != function.ScaleTypeRPS {
		t.Errorf("replicas %d, cost %q, spec %+v", w.replicas, w.config.deletionCost, w.config.spec)
	}
	fn := w.toFunction(true)
	if fn.Ref != (function.Ref{Name: "f", Namespace: "ns"}) || fn.Kind != function.KindDeployment || fn.Version != "u/4" || !fn.ExternallyScaled {
		t.Errorf("function %+v", fn)
	}
	want := function.OpenFaaSInfo{
		Image: "img:1", EnvProcess: "cat", EnvVars: map[string]string{"mode": "http"},
		Constraints: []string{"a=1", "b=2"}, Secrets: []string{"api", "key"},
		Labels:      map[string]string{"team": "a", "app": "f", "faas_function": "f"},
		Annotations: map[string]string{"weir/max": "7", "both": "object", "topic": "t", deletionCostKey: "-5"},
		Limits:      &function.Resources{Memory: "128Mi", CPU: "500m"}, ReadOnly: true,
	}
	if !reflect.DeepEqual(fn.Info, want) {
		t.Errorf("info:\n%+v\nexpected\n%+v", fn.Info, want)
	}

	d.Spec.Replicas = nil
	if w := readDeployment(d).workload; w.replicas != 1 {
		t.Errorf("%d replicas without the field, expected Kubernetes' default of 1", w.replicas)
	}
	now := metav1.Now()
	d.DeletionTimestamp = &now
	if readDeployment(d).workload != nil {
		t.Error("a function although it is being deleted")
	}
	d.DeletionTimestamp, d.Spec.Template.Labels = nil, map[string]string{"app": "f"}
	if readDeployment(d).workload != nil {
		t.Error("a function without a mark")
	}
	if (&appsv1.StatefulSet{}).Spec.Replicas != nil || readStatefulSet(&appsv1.StatefulSet{}).workload != nil {
		t.Error("an empty StatefulSet is a function")
	}
}

func TestHPATarget(t *testing.T) {
	h := &autoscalingv2.HorizontalPodAutoscaler{Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "f"},
	}}
	if got := hpaTarget(h); got != (workloadKey{kindDeployments, "f"}) {
		t.Errorf("target %v", got)
	}
	now := metav1.Now()
	h.DeletionTimestamp = &now
	if got := hpaTarget(h); got != (workloadKey{}) {
		t.Errorf("target of a deleted HPA: %v", got)
	}
}

func TestReadPod(t *testing.T) {
	created, grace, yes := metav1.NewTime(time.Unix(1700000000, 0)), int64(60), true
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "f-1", UID: "u", CreationTimestamp: created, Labels: map[string]string{"app": "f"},
			Annotations:     map[string]string{deletionCostKey: "7"},
			OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "f-abc", Controller: &yes}, {Kind: "Other", Name: "x"}},
		},
		Spec: corev1.PodSpec{NodeName: "node", Containers: []corev1.Container{podtest.Container("f"), podtest.Container("side")}, TerminationGracePeriodSeconds: &grace},
	}
	podtest.SetRunning(p, "198.51.100.7")
	p.Status.ContainerStatuses[1].RestartCount = 5 // restarts of a sidecar do not matter
	ns, kept := readPod(p)
	want := function.Pod{Name: "f-1", UID: "u", Ready: true, Created: created.Time, GracePeriod: time.Minute, StopTime: time.Minute, MayStopEarly: true, Controller: "f-abc"}
	want.RunningSince = p.Status.ContainerStatuses[0].State.Running.StartedAt.Time
	if ns != "ns" || kept.Info != want || kept.deletionCost != "7" || kept.UID != "u" || kept.IP != "198.51.100.7" {
		t.Errorf("read as %q %+v", ns, kept)
	}
	if kept.owner != (workloadKey{"ReplicaSet", "f-abc"}) || kept.labels.Get("app") != "f" || kept.labels.Has("x") {
		t.Errorf("owner %v, labels %v", kept.owner, kept.labels)
	}

	p.Status.ContainerStatuses[0].RestartCount = 2
	p.Status.Conditions[0].Status = corev1.ConditionFalse
	p.DeletionTimestamp = &created
	if _, kept = readPod(p); kept.Info.UID != "u/2" || kept.Info.Ready || !kept.Info.Stopping || kept.UID != "u" {
		t.Errorf("restarted, not ready and stopping: %+v", kept.Info)
	}
	endless := int64(1) << 62
	p.Spec.TerminationGracePeriodSeconds = &endless
	if _, kept = readPod(p); kept.Info.GracePeriod <= 0 {
		t.Errorf("a huge grace period is %v", kept.Info.GracePeriod)
	}
}
