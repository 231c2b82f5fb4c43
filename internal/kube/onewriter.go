package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// A controller does not count the pods that are stopping, so it starts a new one beside them as soon as the
// replicas are raised. The strategy Recreate only prevents that in a rollout, and ReadWriteOnce only between
// nodes. So weir leaves a workload at zero until its old pods have ended, if they must not overlap with new ones.

// writesSharedVolume reports whether a container can write to a volume that outlives its pod. The claim
// templates of a StatefulSet are not among these volumes: Kubernetes never runs two pods with the same name.
func writesSharedVolume(pod *corev1.PodSpec) bool {
	containers := slices.Concat(pod.InitContainers, pod.Containers)
	return slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return slices.ContainsFunc(containers, func(c corev1.Container) bool {
			return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly }) ||
				slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == v.Name })
		}) && sourceOf(&v.VolumeSource).SharesWrites()
	})
}

// sourceOf reads a source in the form that it has in a manifest, so that it needs no list of the kinds.
func sourceOf(v *corev1.VolumeSource) kubespec.Volume {
	var byKind map[string]kubespec.Volume
	encoded, _ := json.Marshal(v) // neither can fail for this type
	_ = json.Unmarshal(encoded, &byKind)
	for kind, source := range byKind {
		source.Kind = kind
		return source
	}
	return kubespec.Volume{} // a kind that is newer than weir
}

const lingerText = "The workload has one writer, but %s. After an eviction or deletion, the old pod then runs beside its replacement, which can lose data. %s"

// sleepWarning returns a text if a container beside the observer sleeps before it stops. It is for one writer.
func sleepWarning(pod *corev1.PodSpec) string {
	for _, c := range pod.Containers {
		if l := c.Lifecycle; l != nil && l.PreStop != nil && l.PreStop.Sleep != nil && l.PreStop.Sleep.Seconds > 0 && observerPort(pod) != 0 {
			return fmt.Sprintf(lingerText, "the container "+c.Name+" has a preStop sleep",
				"Run weir inject on it again, which removes the sleep that it has added. Remove a sleep of your own by hand.")
		}
	}
	return ""
}

// drainWarning returns a text if a fwatchdog with these settings waits before it stops its handler. It is for one writer.
func drainWarning(template *corev1.PodTemplateSpec) string {
	if _, drain := drainOf(template); drain != nil && drain.Interval > 0 {
		return fmt.Sprintf(lingerText, fmt.Sprintf("fwatchdog keeps serving for %v after it is told to stop", drain.Interval),
			"Set healthcheck_interval to 0, unless two pods can share the data.")
	}
	return ""
}

// awaitedPod returns Function.AwaitedPod.
func (w *workload) awaitedPod() string {
	if !w.oneWriter || w.replicas > 0 || len(w.pods) == 0 {
		return ""
	}
	return w.pods[0].info.Name
}

func (v *view) awaitedPod(ref function.Ref) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if w := v.servedWorkload(ref); w != nil {
		return w.awaitedPod()
	}
	return ""
}

// checkOldPods returns function.ErrOldPods unless all pods of a target at zero have ended. The watch may not
// have reported a pod yet, so the last word is the API server's. The answer holds as long as t's version does.
func (p *Provider) checkOldPods(ctx context.Context, a *api, t target) error {
	if name := p.view.awaitedPod(t.ref); name != "" {
		return fmt.Errorf("%w: %s", function.ErrOldPods, name)
	}
	if !t.seen { // its controller may still create a pod for earlier replicas
		return function.ErrOldPods
	}
	call := apiCall{"list", "pods", t.ref.Namespace}
	pods, err := a.core.Pods(t.ref.Namespace).List(ctx, metav1.ListOptions{LabelSelector: t.selector.String(), FieldSelector: livePods})
	p.errors.observe(call, err)
	if err != nil {
		return call.wrap(err)
	}
	p.view.mu.Lock()
	defer p.view.mu.Unlock()
	for i := range pods.Items {
		pod := &pods.Items[i]
		if p.view.namespace(t.ref.Namespace).ownerOf(controllerOf(pod), labels.Set(pod.Labels)) == t.objectRef().workloadKey {
			return fmt.Errorf("%w: %s", function.ErrOldPods, pod.Name)
		}
	}
	return nil
}
