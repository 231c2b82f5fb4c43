package main

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

var errNoPodList = errors.New("cannot list the pods; check KUBECONFIG")

// podLabel has the value weir-FUNCTION or peer-FUNCTION.
const podLabel = "versus"

// watchPods returns a function that counts the pods with a value of podLabel, in all namespaces.
// Pending and terminating pods count, too.
func watchPods(ctx context.Context) (func(value string) int, error) {
	config, err := clientcmd.BuildConfigFromKubeconfigGetter("", clientcmd.NewDefaultClientConfigLoadingRules().Load)
	if err != nil {
		return nil, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	source := cache.NewFilteredListWatchFromClient(client.RESTClient(), "pods", metav1.NamespaceAll,
		func(o *metav1.ListOptions) { o.LabelSelector = podLabel })
	informer := cache.NewSharedInformer(source, &corev1.Pod{}, 0)
	go informer.RunWithContext(ctx)
	listing, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if !cache.WaitForCacheSync(listing.Done(), informer.HasSynced) {
		return nil, errNoPodList
	}
	return func(value string) (n int) {
		for _, pod := range informer.GetStore().List() {
			if pod.(*corev1.Pod).Labels[podLabel] == value {
				n++
			}
		}
		return n
	}, nil
}
