package kube

import (
	"context"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

const (
	// diagnoseInterval is also how long a pod may be created before its Events are read.
	diagnoseInterval = 5 * time.Second
	diagnoseTimeout  = 5 * time.Second
	// maxDiagnosesPerInterval limits the requests of one interval.
	maxDiagnosesPerInterval = 20
	// maxEventAge is when an Event does not explain the present state any more.
	maxEventAge = 10 * time.Minute
)

// diagnoseStuckWorkloads finds the reasons that Kubernetes reports only as Events: why the volume of a pod cannot
// be mounted, and why the pods of a StatefulSet cannot be created. It also finds the pods that no node reports on.
func (p *Provider) diagnoseStuckWorkloads(ctx context.Context, api coreclient.EventsGetter) {
	ticker := time.NewTicker(diagnoseInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		p.cache.republishWithUnreportedPods()
		p.cache.republishWithOverduePods()
		for _, o := range p.cache.stuckObjects() {
			if why := p.lastWarning(ctx, api, o); why.Reason != "" {
				p.cache.setWaitingReason(o, why)
			}
		}
	}
}

// lastWarning returns the latest warning about an object.
func (p *Provider) lastWarning(ctx context.Context, api coreclient.EventsGetter, o client.ObjectRef) (why pods.WaitingReason) {
	ctx, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	list, err := api.Events(o.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.uid=" + string(o.UID)})
	p.errors.Observe(client.APIRequest{Verb: "list", Resource: "events", Namespace: o.Namespace}, err)
	if err != nil {
		return pods.WaitingReason{}
	}
	latest := time.Now().Add(-maxEventAge)
	for _, e := range list.Items {
		if e.Source.Component != "weir" && e.LastTimestamp.After(latest) {
			latest, why = e.LastTimestamp.Time, pods.WaitingReason{Reason: e.Reason, Message: e.Message}
		}
	}
	return why
}

// stuckObjects returns the pods that are being created for long, and the StatefulSets without some
// of their pods.
func (c *objectCache) stuckObjects() (all []client.ObjectRef) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespaces {
		for _, w := range ns.workloads {
			if len(all) >= maxDiagnosesPerInterval {
				return all
			}
			if w.published == nil || w.replicas == 0 {
				continue
			}
			ready := 0
			for _, p := range w.pods {
				if p.Info.Ready {
					ready++
				}
				if p.Info.Reason == "ContainerCreating" && time.Since(p.Info.Created) > diagnoseInterval {
					all = append(all, client.ObjectRef{Kind: kindPods, Namespace: ns.name, Name: p.Info.Name, UID: p.UID})
				}
			}
			// It creates the next pod when the others are ready.
			if w.kind == kindStatefulSets && ready == len(w.pods) && ready < w.replicas && w.creationFailure.Reason == "" {
				all = append(all, w.objectRef())
			}
		}
	}
	return all
}

// setWaitingReason stores the reason until the object changes.
func (c *objectCache) setWaitingReason(o client.ObjectRef, why pods.WaitingReason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespaces[o.Namespace]
	if ns == nil {
		return
	}
	if w := ns.workloads[keyOf(o)]; w != nil && w.uid == o.UID {
		w.creationFailure = why
		c.publishFunction(ns, o.Name)
		return
	}
	if p := ns.pods[o.Name]; o.Kind == kindPods && p != nil && p.UID == o.UID && p.workload != nil && p.Info.Reason == "ContainerCreating" {
		p.Info.Reason, p.Info.Message = why.Reason, why.Message
		c.publishFunction(ns, p.workload.ref.Name)
	}
}

// replicaFailureOf returns why a Deployment's pods cannot be created, for example because of a quota.
func replicaFailureOf(d *appsv1.Deployment) pods.WaitingReason {
	for _, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentReplicaFailure && c.Status == corev1.ConditionTrue {
			return pods.WaitingReason{Reason: c.Reason, Message: c.Message}
		}
	}
	return pods.WaitingReason{}
}
