package kube

import (
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/services"
)

// StartFunctions gives each function at zero the replicas of a wake-up, unless it is stopped. It is
// for a weir that was uninstalled, instead of Run. An error does not keep it from starting the others.
func (p *Provider) StartFunctions(ctx context.Context) error {
	a, err := client.New(p.clientConfig())
	if err != nil {
		return err
	}
	defer a.Close()
	p.api.Store(a)
	var errs []error
	seen := map[function.Ref]bool{} // a Deployment hides a StatefulSet of the same name
	var waiting []*workload         // for their old pods
	start := func(w *workload) {
		replicas := w.config.spec.ReplicasOnWake()
		switch err := p.updateReplicas(ctx, w.scaleTarget, replicas, isAtZero); {
		case err == nil:
			p.cfg.Log.Info("function started", "function", w.ref.String(), "replicas", replicas)
		case errors.Is(err, function.ErrOldPodsRunning) && ctx.Err() == nil:
			waiting = append(waiting, w)
		case !errors.Is(err, function.ErrNotFound):
			errs = append(errs, fmt.Errorf("%s stays at zero: %w", w.ref, err))
		}
	}
	found := func(w *workload) {
		if w == nil || seen[w.ref] {
			return
		}
		seen[w.ref] = true
		if w.replicas == 0 && !w.config.spec.Stopped {
			start(w)
		}
	}
	err = p.inEachScope(func(ns string) (unread error) {
		for o := (metav1.ListOptions{Limit: uninstallPageSize}); ; {
			list, err := a.Apps.Deployments(ns).List(ctx, o)
			if err != nil {
				unread = client.APIRequest{Verb: "list", Resource: "deployments.apps", Namespace: ns}.Wrap(err)
				break
			}
			for i := range list.Items {
				found(readDeployment(&list.Items[i]).workload)
			}
			o.Continue = list.Continue
			if o.Continue == "" {
				break
			}
		}
		for o := (metav1.ListOptions{Limit: uninstallPageSize}); ; {
			list, err := a.Apps.StatefulSets(ns).List(ctx, o)
			if err != nil {
				unread = errors.Join(unread, client.APIRequest{Verb: "list", Resource: "statefulsets.apps", Namespace: ns}.Wrap(err))
				break
			}
			for i := range list.Items {
				found(readStatefulSet(&list.Items[i]).workload)
			}
			o.Continue = list.Continue
			if o.Continue == "" {
				break
			}
		}
		return unread
	})
	errs = append(errs, err)
	for len(waiting) > 0 {
		w := waiting[0]
		waiting = waiting[1:]
		_ = wait.Sleep(ctx, uninstallPollInterval) // start reports that ctx is done
		if t, err := p.fetchScaleTarget(ctx, w.scaleTarget); err == nil {
			w.scaleTarget = t
		} else if errors.Is(err, function.ErrNotFound) {
			continue
		}
		start(w)
	}
	return errors.Join(errs...)
}

// inEachScope calls list for every scope, and returns the errors. A denial is only logged, unless all scopes are
// denied: weir's permissions in a namespace are deleted with it.
func (p *Provider) inEachScope(list func(namespace string) error) error {
	var denied, others []error
	for _, ns := range p.scopes {
		if err := list(ns); errors.Is(err, function.ErrForbidden) {
			denied = append(denied, err)
		} else {
			others = append(others, err)
		}
	}
	if len(denied) == len(p.scopes) {
		return errors.Join(denied...)
	}
	for _, err := range denied {
		p.cfg.Log.Warn("namespace left as it is, because it was deleted or weir may not read it", "error", err)
	}
	return errors.Join(others...)
}

const (
	// uninstallPageSize is the number of workloads that StartFunctions reads at a time.
	uninstallPageSize = 200
	// uninstallPollInterval is the time between two checks for old pods.
	uninstallPollInterval = 200 * time.Millisecond
)

// DeleteEndpointSlices deletes the EndpointSlices of weir in the configured namespaces, after weir was
// uninstalled.
func (p *Provider) DeleteEndpointSlices(ctx context.Context) error {
	a, err := client.New(p.clientConfig())
	if err != nil {
		return err
	}
	defer a.Close()
	var errs []error
	err = p.inEachScope(func(ns string) error {
		selector := metav1.ListOptions{LabelSelector: services.SliceSelector}
		list, err := a.EndpointSlices.EndpointSlices(ns).List(ctx, selector)
		if err != nil {
			return client.APIRequest{Verb: "list", Resource: services.SliceResource, Namespace: ns}.Wrap(err)
		}
		for _, slice := range list.Items {
			err := a.EndpointSlices.EndpointSlices(slice.Namespace).Delete(ctx, slice.Name, metav1.DeleteOptions{})
			if err != nil && !apierrors.IsNotFound(err) {
				errs = append(errs, client.APIRequest{Verb: "delete", Resource: services.SliceResource, Namespace: slice.Namespace}.Wrap(err))
			}
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}
