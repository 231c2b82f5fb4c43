package kube

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

// A controller does not count the pods that are stopping, so it starts a new one beside them as soon as the
// replicas are raised. The strategy Recreate only prevents that in a rollout, and ReadWriteOnce only between
// nodes. So weir leaves a workload at zero until its old pods have ended, if they must not overlap with new ones.

// podBlockingStart returns Function.AwaitedPod.
func (w *workload) podBlockingStart() (podName string) {
	if !w.oneWriter || w.replicas > 0 || len(w.pods) == 0 {
		return ""
	}
	return w.pods[0].Info.Name
}

func (c *objectCache) podBlockingStart(ref function.Ref) (podName string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.servedWorkload(ref); w != nil {
		return w.podBlockingStart()
	}
	return ""
}

// checkOldPodsEnded returns function.ErrOldPodsRunning unless all pods of a target at zero have ended. The watch may not
// have reported a pod yet, so the last word is the API server's. The answer holds as long as t's version does.
// Scaling with that version fails if another instance has scaled in between, so instances need no lock.
func (p *Provider) checkOldPodsEnded(ctx context.Context, a *client.API, t scaleTarget) error {
	if name := p.cache.podBlockingStart(t.ref); name != "" {
		return fmt.Errorf("%w: %s", function.ErrOldPodsRunning, name)
	}
	if !t.generationObserved { // its controller may still create a pod for earlier replicas
		return function.ErrOldPodsRunning
	}
	call := client.APIRequest{Verb: "list", Resource: "pods", Namespace: t.ref.Namespace}
	list, err := a.Core.Pods(t.ref.Namespace).List(ctx, metav1.ListOptions{LabelSelector: t.selector.String(), FieldSelector: pods.LiveFieldSelector})
	p.errors.Observe(call, err)
	if err != nil {
		return call.Wrap(err)
	}
	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	for i := range list.Items {
		pod := &list.Items[i]
		if p.cache.namespace(t.ref.Namespace).ownerOf(controllerOf(pod), labels.Set(pod.Labels)) == keyOf(t.objectRef()) {
			return fmt.Errorf("%w: %s", function.ErrOldPodsRunning, pod.Name)
		}
	}
	return nil
}
