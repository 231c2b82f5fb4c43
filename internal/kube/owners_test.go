package kube

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestFunctionHasOnlyItsOwnPods: the selector of shop matches all pods of the namespace.
//
//test:slow
func TestFunctionHasOnlyItsOwnPods(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	ctx, apps, one := t.Context(), p.admin.AppsV1(), int32(1)
	podsWith := func(labels ...string) (*metav1.LabelSelector, corev1.PodTemplateSpec) {
		selector, pods := template("shop") // they share their labels
		for i := 0; i < len(labels); i += 2 {
			pods.Labels[labels[i]] = labels[i+1]
		}
		return selector, pods
	}
	deploy := func(name string, annotations map[string]string, labels ...string) *appsv1.Deployment {
		selector, pods := podsWith(labels...)
		d, err := apps.Deployments(p.namespace).Create(ctx, &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations},
			Spec:       appsv1.DeploymentSpec{Replicas: &one, Selector: selector, Template: pods},
		}, metav1.CreateOptions{})
		must(t, err)
		return d
	}
	replicaSet := func(name, hash string, owners []metav1.OwnerReference, labels ...string) {
		selector, pods := podsWith(append(labels, "pod-template-hash", hash)...)
		_, err := apps.ReplicaSets(p.namespace).Create(ctx, &appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: pods.Labels, OwnerReferences: owners},
			Spec:       appsv1.ReplicaSetSpec{Replicas: &one, Selector: selector, Template: pods},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	// renamed adopts a ReplicaSet that has the name of one of shop.
	replicaSet("shop-left", "left", nil, "role", "renamed")
	deploy("renamed", settings(), "role", "renamed")
	eventually(t, "the adoption", func() bool {
		set, err := apps.ReplicaSets(p.namespace).Get(ctx, "shop-left", metav1.GetOptions{})
		return err == nil && len(set.OwnerReferences) == 1
	})
	deploy("shop-admin", nil, "role", "admin")
	deploy("worker", nil, "role", "worker")
	yes := true
	replicaSet("shop-rollout", "rollout", []metav1.OwnerReference{
		{APIVersion: "argoproj.io/v1alpha1", Kind: "Rollout", Name: "shop", UID: "of-the-rollout", Controller: &yes},
	})
	_, bare := podsWith()
	_, err := p.admin.CoreV1().Pods(p.namespace).Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "debug", Labels: bare.Labels}, Spec: bare.Spec}, metav1.CreateOptions{})
	must(t, err)
	running := p.start(t).waitSynced(t)
	deploy("shop", settings())
	must(t, programtest.Poll(func() error {
		list, err := p.admin.CoreV1().Pods(p.namespace).List(ctx, metav1.ListOptions{})
		var names []string
		for _, pod := range list.Items {
			names = append(names, pod.Name)
		}
		if err != nil || len(names) != 6 {
			return fmt.Errorf("pods %v, expected 6: %v", names, err)
		}
		return nil
	}))

	foreign := func(name string) bool {
		return slices.ContainsFunc([]string{"shop-left-", "shop-admin-", "shop-rollout-", "worker-", "debug"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}
	for _, l := range []*testProvider{running, p.start(t).waitSynced(t)} {
		eventually(t, "the pod of shop", func() bool {
			return slices.ContainsFunc(podNames(l.fleet, p.ref("shop")), func(name string) bool { return !foreign(name) })
		})
		if got := podNames(l.fleet, p.ref("shop")); len(got) != 1 {
			t.Errorf("pods of shop: %v, expected only its own", got)
		}
		if got := podNames(l.fleet, p.ref("renamed")); len(got) != 1 || !strings.HasPrefix(got[0], "shop-left-") {
			t.Errorf("pods of renamed: %v, expected that of the adopted ReplicaSet", got)
		}
	}
}
