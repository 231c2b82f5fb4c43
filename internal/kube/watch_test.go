package kube

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	appsclient "k8s.io/client-go/kubernetes/typed/apps/v1"
	autoscalingclient "k8s.io/client-go/kubernetes/typed/autoscaling/v2"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The size of cluster that weir is designed for.
const (
	manyFunctions = 10_000
	podsOfEach    = 5
)

// largeCluster creates objects of a typical size on request and keeps none, so
// that the heap contains only weir's data.
type largeCluster struct {
	functions int
	// marked is the percentage of Deployments that are functions.
	marked int
	pods   *watch.FakeWatcher
}

func (b *largeCluster) name(i int) string { return fmt.Sprintf("function-%05d", i) }

func (b *largeCluster) meta(name string, uid int) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: "functions", Name: name, UID: types.UID(fmt.Sprintf("00000000-0000-4000-8000-%012d", uid)),
		ResourceVersion: strconv.Itoa(uid + 1), Generation: 1, CreationTimestamp: metav1.Now(),
		ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "kubectl", FieldsV1: metav1.NewFieldsV1(strings.Repeat(" ", 2048))}},
	}
}

func labelsOf(name string) map[string]string {
	return map[string]string{"app.kubernetes.io/name": strings.Clone(name), "app.kubernetes.io/part-of": "functions", "app.kubernetes.io/managed-by": "helm"}
}

func (b *largeCluster) podSpec() corev1.PodSpec {
	grace := int64(60)
	spec := corev1.PodSpec{TerminationGracePeriodSeconds: &grace, Containers: []corev1.Container{{
		Name: "main", Image: strings.Clone("registry.example.test/functions/image:1.2.3"),
		Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}},
	}}}
	for i := range 10 {
		spec.Containers[0].Env = append(spec.Containers[0].Env, corev1.EnvVar{Name: fmt.Sprintf("setting_%d", i), Value: fmt.Sprintf("value of it %d", i)})
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: fmt.Sprintf("volume-%d", i)})
	}
	return spec
}

func (b *largeCluster) deployment(i int) appsv1.Deployment {
	name := b.name(i)
	d := appsv1.Deployment{ObjectMeta: b.meta(name, i)}
	replicas := int32(podsOfEach)
	d.Annotations = map[string]string{corev1.LastAppliedConfigAnnotation: strings.Repeat("x", 2048)}
	if i%100 < b.marked {
		d.Annotations["weir/function"], d.Annotations["weir/max"] = "true", "10"
	}
	d.Labels = labelsOf(name)
	d.Spec = appsv1.DeploymentSpec{
		Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labelsOf(name)},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labelsOf(name)}, Spec: b.podSpec()},
	}
	return d
}

func (b *largeCluster) pod(i int) *corev1.Pod {
	name, yes := b.name(i/podsOfEach), true
	p := &corev1.Pod{ObjectMeta: b.meta(fmt.Sprintf("%s-5c8b4f9d77-%05d", name, i%podsOfEach), b.functions+i), Spec: b.podSpec()}
	p.Labels = labelsOf(name)
	p.Labels["pod-template-hash"] = "5c8b4f9d77"
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", Name: name + "-5c8b4f9d77", Controller: &yes}}
	podtest.SetRunning(p, fmt.Sprintf("198.51.%d.%d", 100+i/250, i%250))
	return p
}

// page calls each with the index of every object of a page, and returns the
// metadata of the list.
func page(o metav1.ListOptions, all int, each func(int)) metav1.ListMeta {
	first, _ := strconv.Atoi(o.Continue)
	next := min(first+int(o.Limit), all)
	for i := first; i < next; i++ {
		each(i)
	}
	meta := metav1.ListMeta{ResourceVersion: "1000000"}
	if next < all {
		meta.Continue = strconv.Itoa(next)
	}
	return meta
}

type bigDeployments struct {
	appsclient.DeploymentInterface
	of *largeCluster
}

type bigApps struct {
	appsclient.AppsV1Interface
	of *largeCluster
}

func (b bigApps) Deployments(string) appsclient.DeploymentInterface {
	return bigDeployments{of: b.of}
}

func (b bigDeployments) List(_ context.Context, o metav1.ListOptions) (*appsv1.DeploymentList, error) {
	var list appsv1.DeploymentList
	list.ListMeta = page(o, b.of.functions, func(i int) { list.Items = append(list.Items, b.of.deployment(i)) })
	return &list, nil
}

func (b bigDeployments) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

type noSets struct {
	appsclient.StatefulSetInterface
}

func (b bigApps) StatefulSets(string) appsclient.StatefulSetInterface { return noSets{} }

func (noSets) List(context.Context, metav1.ListOptions) (*appsv1.StatefulSetList, error) {
	return &appsv1.StatefulSetList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, nil
}

func (noSets) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

type noReplicaSets struct{ appsclient.ReplicaSetInterface }

func (b bigApps) ReplicaSets(string) appsclient.ReplicaSetInterface { return noReplicaSets{} }

func (noReplicaSets) List(context.Context, metav1.ListOptions) (*appsv1.ReplicaSetList, error) {
	return &appsv1.ReplicaSetList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, nil
}

func (noReplicaSets) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

type noServices struct{ coreclient.ServiceInterface }

func (b bigCore) Services(string) coreclient.ServiceInterface { return noServices{} }

func (noServices) List(context.Context, metav1.ListOptions) (*corev1.ServiceList, error) {
	return &corev1.ServiceList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, nil
}

func (noServices) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

type noHPAs struct {
	autoscalingclient.HorizontalPodAutoscalerInterface
}

type bigAutoscaling struct {
	autoscalingclient.AutoscalingV2Interface
}

func (bigAutoscaling) HorizontalPodAutoscalers(string) autoscalingclient.HorizontalPodAutoscalerInterface {
	return noHPAs{}
}

func (noHPAs) List(context.Context, metav1.ListOptions) (*autoscalingv2.HorizontalPodAutoscalerList, error) {
	return &autoscalingv2.HorizontalPodAutoscalerList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, nil
}

func (noHPAs) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

type bigCore struct {
	coreclient.CoreV1Interface
	of *largeCluster
}

type bigPods struct {
	coreclient.PodInterface
	of *largeCluster
}

func (b bigCore) Pods(string) coreclient.PodInterface { return bigPods{of: b.of} }

func (b bigPods) List(_ context.Context, o metav1.ListOptions) (*corev1.PodList, error) {
	var list corev1.PodList
	list.ListMeta = page(o, b.of.functions*podsOfEach, func(i int) { list.Items = append(list.Items, *b.of.pod(i)) })
	return &list, nil
}

func (b bigPods) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return b.of.pods, nil
}

// heap returns the size of the live heap.
func heap() (held uint64) {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its items through one collection
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// peak measures the largest size of the heap until stop is called.
func peak() (stop func() uint64) {
	var most uint64
	var all sync.WaitGroup
	done := make(chan struct{})
	all.Go(func() {
		for {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			most = max(most, m.HeapInuse)
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	return func() uint64 { close(done); all.Wait(); return most }
}

// readLargeCluster reads a largeCluster through the watches into a Fleet.
func readLargeCluster(tb testing.TB, functions, marked int) (*Provider, *fleet.Fleet, *largeCluster, func()) {
	p, err := New(Config{Log: slog.New(slog.DiscardHandler), Namespace: "functions", Identity: "weir-0"})
	if err != nil {
		tb.Fatal(err)
	}
	f := fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})
	p.cache.setFleet(f)
	big := &largeCluster{functions: functions, marked: marked, pods: watch.NewFake()}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, s := range p.watches(&client.API{Apps: bigApps{of: big}, Core: bigCore{of: big}, Autoscaling: bigAutoscaling{}}) {
		all.Go(func() { s.Run(ctx) })
	}
	p.namespaceLeases.Store("functions", nil).OnDenied()
	select {
	case <-f.Synced():
	case <-time.After(5 * waitTimeout):
		tb.Fatal("not synced")
	}
	return p, f, big, func() { cancel(); all.Wait() }
}

// BenchmarkLargeCluster reads 10,000 Deployments with 50,000 pods. It reports
// the memory that weir and its Fleet hold, the peak while reading, and the time
// for one change of a pod.
func BenchmarkLargeCluster(b *testing.B) {
	for _, share := range []int{100, 1} {
		b.Run(fmt.Sprintf("marked=%d%%", share), func(b *testing.B) {
			before := heap()
			stop, start := peak(), time.Now()
			p, f, big, end := readLargeCluster(b, manyFunctions, share)
			defer end()
			took, most := time.Since(start), stop()
			held := heap() - before
			if f.Len() != manyFunctions*share/100 {
				b.Fatalf("%d functions", f.Len())
			}
			i := 0
			for b.Loop() {
				pod := big.pod(i % podsOfEach)
				pod.Status.Conditions[0].Status = []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse}[i/podsOfEach%2]
				p.cache.putPod(readPod(pod))
				i++
			}
			b.ReportMetric(float64(held)/1e6, "MB-held")
			b.ReportMetric(float64(most-before)/1e6, "MB-peak")
			b.ReportMetric(took.Seconds(), "s-to-read")
			runtime.KeepAlive(p)
		})
	}
}

// TestLargeClusterMemory: a cluster of manyFunctions takes at most a third of weir's
// memory limit. A tenth of it is enough to see that.
//
//test:slow
func TestLargeClusterMemory(t *testing.T) {
	const functions, limit = manyFunctions / 10, 500_000_000 / 3 / 10
	before := heap()
	p, f, _, end := readLargeCluster(t, functions, 100)
	defer end()
	held := heap() - before
	if n := f.Len(); n != functions {
		t.Fatalf("%d functions are known, expected %d", n, functions)
	}
	pods := 0
	for e := range f.All() {
		pods += len(e.Pods())
	}
	if pods != functions*podsOfEach {
		t.Errorf("%d pods, expected %d", pods, functions*podsOfEach)
	}
	if held > limit {
		t.Errorf("%d functions and %d pods take %d KB, expected at most %d", functions, pods, held/1000, limit/1000)
	}
	runtime.KeepAlive(p)
}
