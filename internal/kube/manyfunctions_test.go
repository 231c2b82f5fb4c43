package kube

import (
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shirou/gopsutil/v3/process"
	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/providertest"
	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestManyFunctions is the benchmark "Many functions" of bench/README.md. Each subtest can run alone.
func TestManyFunctions(t *testing.T) {
	n, _ := strconv.Atoi(os.Getenv("MANY_FUNCTIONS"))
	if n == 0 {
		t.Skip("is a benchmark: make bench-functions")
	}
	routePodAddresses(t)
	b := &largeFleet{testNamespace: newTestNamespace(t, kindDeployments), standIns: startStandIns(t)}
	b.watchReplicas(t)
	run := func(name string, functions int, scenario func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			b.standIns.inUse.Store(true)
			b.growTo(t, functions)
			scenario(t)
		})
	}
	run("shrink", 0, b.shrink)
	b.stopControllers() // they would take most of the machine
	run("cost-of-few", n/10, b.cost)
	run("slow-api", n/10, b.slowAPIServer)
	run("cost", n, b.cost)
	run("silent", n, b.silentPods)
	run("first-calls", n, b.firstCalls)
	run("idle", n, func(t *testing.T) { b.becomeIdle(t, 0) })
	run("wake", n, b.wake)
}

// largeFleet has the functions f0, f1 and so on, with one pod each.
type largeFleet struct {
	*testNamespace
	standIns *standIns
	pods     []*standIn
	bursts   int
	changes  sync.Map // the last replicaChange by name
}

type replicaChange struct {
	replicas int
	at       time.Time
}

func numbered(i int) string { return fmt.Sprint("f", i) }

func inParallel(t *testing.T, n, atOnce int, do func(i int) error) {
	t.Helper()
	var all errgroup.Group
	all.SetLimit(atOnce)
	for i := range n {
		all.Go(func() error { return do(i) })
	}
	must(t, all.Wait())
}

// figure prints a result, and fails if it exceeds its bound.
func figure(t *testing.T, what string, got, bound float64) {
	t.Helper()
	t.Logf("%s: %.4g (at most %.4g)", what, got, bound)
	if got > bound {
		t.Fail()
	}
}

func (b *largeFleet) watchReplicas(t *testing.T) {
	record := func(o any) {
		if d := o.(*appsv1.Deployment); int(*d.Spec.Replicas) != b.lastChange(d.Name).replicas {
			b.changes.Store(d.Name, replicaChange{int(*d.Spec.Replicas), time.Now()})
		}
	}
	factory := informers.NewSharedInformerFactory(b.admin, 0)
	factory.Apps().V1().Deployments().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: record, UpdateFunc: func(_, o any) { record(o) }})
	factory.Start(t.Context().Done())
}

func (b *largeFleet) lastChange(name string) replicaChange {
	stored, _ := b.changes.Load(name)
	change, _ := stored.(replicaChange)
	return change
}

func (b *largeFleet) atZero() (n int) {
	for i := range b.pods {
		if b.lastChange(numbered(i)).replicas == 0 {
			n++
		}
	}
	return n
}

func (b *largeFleet) growTo(t *testing.T, n int) {
	added := make([]*standIn, n-len(b.pods))
	inParallel(t, len(added), 8, func(i int) (err error) {
		added[i], err = b.add(t, numbered(len(b.pods)+i), settings("weir/zero", "true", "weir/zero-after", "15s"))
		return err
	})
	b.pods = append(b.pods, added...)
}

// add creates a function and its pod without the controllers.
func (b *largeFleet) add(t *testing.T, name string, annotations map[string]string) (*standIn, error) {
	selector, spec := template(name)
	spec.Spec.TerminationGracePeriodSeconds = new(int64(60)) // or each function would get a warning
	if _, err := b.admin.AppsV1().Deployments(b.namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations}, Spec: appsv1.DeploymentSpec{Selector: selector, Template: spec},
	}, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	pods := b.admin.CoreV1().Pods(b.namespace)
	spec.Name, spec.Labels[appsv1.DefaultDeploymentUniqueLabelKey] = name, "hash"
	spec.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name + "-hash", UID: types.UID(name), Controller: new(true)}}
	pod, err := pods.Create(t.Context(), &corev1.Pod{ObjectMeta: spec.ObjectMeta, Spec: spec.Spec}, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	podtest.SetRunning(pod, b.agent.nextIP())
	_, err = pods.UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
	return b.standIns.at(pod.Status.PodIP), errors.Join(err, b.markRolledOut(t, name, 1))
}

func (b *largeFleet) markRolledOut(t *testing.T, name string, generation int64) error {
	status := fmt.Appendf(nil, `{"status":{"observedGeneration":%d,"replicas":1,"updatedReplicas":1,"readyReplicas":1,"availableReplicas":1}}`, generation)
	_, err := b.admin.AppsV1().Deployments(b.namespace).Patch(t.Context(), name, types.MergePatchType, status, metav1.PatchOptions{}, "status")
	return err
}

// launch runs weir with the chart's permissions. An empty binary means that of this checkout.
func (b *largeFleet) launch(t *testing.T, binary string, env ...string) *programtest.Weir {
	w := programtest.NewWeir(t, "WEIR_PROVIDER=kubernetes", "WEIR_KUBECONFIG="+b.kubeconfig,
		"WEIR_NAMESPACE="+b.namespace, "WEIR_POD_NAME=weir", "GOMEMLIMIT=512000000")
	w.Binary, w.Env = binary, append(w.Env, env...)
	w.Launch().Ready().WaitLog("became leader")
	return w
}

func postTo(url string) error {
	response, err := http.Post(url, "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return nil
}

func postToAll(t *testing.T, url string, functions int) {
	inParallel(t, functions, functions, func(i int) error { return postTo(url + numbered(i)) })
}

// prepareBurst adds a function. burst overloads it, and returns the seconds until it is scaled up.
func (b *largeFleet) prepareBurst(t *testing.T) (burst func() float64) {
	b.bursts++
	name := fmt.Sprint("burst", b.bursts)
	pod, err := b.add(t, name, settings("weir/max", "2", "weir/target", "1"))
	must(t, err)
	return func() float64 {
		start := time.Now()
		pod.setRequests(50)
		eventually(t, "the scale-up", func() bool { return b.lastChange(name).replicas > 1 })
		return b.lastChange(name).at.Sub(start).Seconds()
	}
}

func (b *largeFleet) cost(t *testing.T) {
	const warmUp, duration = 5 * time.Second, 15 * time.Second
	measure := func(name, binary string) {
		t.Run(name, func(t *testing.T) {
			weir := &process.Process{Pid: int32(b.launch(t, binary).Pid())}
			cpuAfter := func(d time.Duration) float64 {
				time.Sleep(d)
				times, err := weir.Times()
				must(t, err)
				return times.User + times.System
			}
			before, after := cpuAfter(warmUp), cpuAfter(duration)
			memory, err := weir.MemoryInfo()
			must(t, err)
			t.Logf("%d functions: %.3f cores, %d MiB resident", len(b.pods), (after-before)/duration.Seconds(), memory.RSS>>20)
		})
	}
	measure("weir", "")
	if baseline := os.Getenv("BASELINE"); baseline != "" {
		measure("baseline", baseline)
	}
}

// burstTolerance is how many seconds two scale-ups may differ by, because a burst comes at any time between two ticks.
const burstTolerance = 1.5

func (b *largeFleet) silentPods(t *testing.T) {
	before, during := b.prepareBurst(t), b.prepareBurst(t)
	w := b.launch(t, "")
	control := before()
	for _, pod := range b.pods[:len(b.pods)/2] {
		pod.silent.Store(true)
		defer pod.silent.Store(false)
	}
	w.WaitLog("cannot read the metrics of a pod")
	figure(t, "seconds for a scale-up while half of the pods are silent", during(), control+burstTolerance)
}

// slowAPIServer lets the functions become idle while each write takes a second, and then restores them.
func (b *largeFleet) slowAPIServer(t *testing.T) {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: b.address})
	var err error
	proxy.Transport, err = rest.TransportFor(b.cluster.config(""))
	must(t, err)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // weir cancels its requests when it stops
	slow := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			time.Sleep(time.Second)
		}
		proxy.ServeHTTP(w, r)
	}))
	defer slow.Close()
	config, err := os.ReadFile(b.kubeconfig)
	must(t, err)
	must(t, os.WriteFile(b.path("slow"), []byte(strings.ReplaceAll(string(config), "https://"+b.address, slow.URL)), 0o600))
	t.Run("idle", func(t *testing.T) { b.becomeIdle(t, time.Second, "WEIR_KUBECONFIG="+b.path("slow")) })
	for i, pod := range b.pods {
		pod.setRequests(0)
		b.resize(t, b.ref(numbered(i)), 1)
		meta, _ := b.get(t, numbered(i))
		must(t, b.markRolledOut(t, meta.Name, meta.Generation))
	}
}

// becomeIdle ends the traffic of all functions at once. When the first is at zero, every tenth gets a long request.
func (b *largeFleet) becomeIdle(t *testing.T, writeTime time.Duration, env ...string) {
	before, during := b.prepareBurst(t), b.prepareBurst(t)
	b.launch(t, "", env...)
	control := before()
	b.standIns.inUse.Store(false)
	eventually(t, "the first function at zero", func() bool { return b.atZero() > 0 })
	start, busy := time.Now(), map[int]bool{}
	for i := 0; i < len(b.pods); i += 10 {
		busy[i] = true
		b.pods[i].setRequests(1)
	}
	figure(t, "seconds for a scale-up among the reductions", during(), control+burstTolerance)
	for i := range b.pods {
		eventually(t, "all idle functions at zero", func() bool { return busy[i] || b.lastChange(numbered(i)).replicas == 0 })
	}
	t.Logf("seconds until all idle functions are at zero: %.1f", time.Since(start).Seconds())
	var latest time.Duration
	for i := range busy {
		if change := b.lastChange(numbered(i)); change.replicas == 0 {
			latest = max(latest, change.at.Sub(start))
		}
	}
	figure(t, "seconds from a request to the last reduction that missed it", latest.Seconds(), 2+writeTime.Seconds())
}

func (b *largeFleet) wake(t *testing.T) {
	config, err := clientcmd.BuildConfigFromFlags("", b.kubeconfig) // the API server would give an administrator priority
	must(t, err)
	config.QPS = -1
	config.Dial = new(net.Dialer).DialContext // or clients would share their connections
	scaleAll := func(replicas int32) {
		plain, err := kubernetes.NewForConfig(config)
		must(t, err)
		_, err = plain.ServerVersion() // like weir, it begins with one connection
		must(t, err)
		inParallel(t, len(b.pods), len(b.pods), func(i int) error {
			scale := &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{Name: numbered(i)}, Spec: autoscalingv1.ScaleSpec{Replicas: replicas}}
			_, err := plain.AppsV1().Deployments(b.namespace).UpdateScale(t.Context(), scale.Name, scale, metav1.UpdateOptions{})
			return err
		})
	}
	must(t, b.admin.CoreV1().Pods(b.namespace).DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
	measure := func(wakeAll func(*programtest.Weir)) float64 {
		scaleAll(0)
		eventually(t, "all at zero", func() bool { return b.atZero() == len(b.pods) })
		w := b.launch(t, "", "WEIR_DRAIN_INTERVAL=0")
		defer w.FinalLog()
		start := time.Now()
		wakeAll(w)
		eventually(t, "all awake", func() bool { return b.atZero() == 0 })
		return time.Since(start).Seconds()
	}
	var byClient, byWeir float64
	const rounds = 3
	for range rounds {
		byClient += measure(func(*programtest.Weir) { scaleAll(1) }) / rounds
		byWeir += measure(func(w *programtest.Weir) { postToAll(t, w.URL+"/wake-function/", len(b.pods)) }) / rounds
	}
	t.Logf("seconds to wake all: %.1f, and %.1f with a plain client", byWeir, byClient)
	figure(t, "ratio", byWeir/byClient, 1.5)
}

// shrink lowers weir/max of a function step by step, while the requests in its pods change.
func (b *largeFleet) shrink(t *testing.T) {
	const from, to = 100, 68
	limitedTo := func(n int) map[string]string { return settings("weir/max", strconv.Itoa(n)) }
	b.make(t, providertest.Function{Name: "wide", Replicas: from, Settings: limitedTo(from)})
	b.launch(t, "")
	for n := from - 2; n >= to; n -= 2 {
		b.replaceSettings(t, b.ref("wide"), limitedTo(n))
		eventually(t, "the scale-down", func() bool {
			for _, pod := range b.standIns.pods.Range {
				pod.(*standIn).setRequests(30 + rand.N(20))
			}
			return b.lastChange("wide").replicas <= n
		})
	}
	writes := b.audit(t, `"verb":"patch"`, `"resource":"pods"`, `"userAgent":"weir/`)
	figure(t, fmt.Sprintf("writes to remove %d of %d busy pods", from-to, from), float64(len(writes)), from+4*(from-to))
	b.remove(t, b.ref("wide"))
	eventually(t, "the pods are gone", func() bool { return b.podCount(t, b.ref("wide")) == 0 })
}

func (b *largeFleet) firstCalls(t *testing.T) {
	var urls []string
	routes := []string{programtest.FreeAddr(t), programtest.FreeAddr(t), programtest.FreeAddr(t)}
	for _, own := range routes {
		config := fmt.Sprintf("cluster { name: c, listen: %q, routes: [nats://%s] }", own, strings.Join(routes, ", nats://"))
		urls = append(urls, natstest.New(t, natstest.Options{Config: config}).URL)
	}
	w := b.launch(t, "", "WEIR_NATS_URL="+strings.Join(urls, ","), "WEIR_NATS_REPLICAS=3")
	url, functions := w.URL+"/async-function/", len(b.pods)/2
	programtest.WaitFor(t, "the store", func() error { return postTo(url + numbered(functions)) })
	eventually(t, "a call", func() bool { return b.standIns.calls.Load() > 0 })
	for _, round := range []string{"first", "second"} {
		start, before := time.Now(), b.standIns.calls.Load()
		postToAll(t, url, functions)
		eventually(t, "all calls", func() bool { return int(b.standIns.calls.Load()-before) >= functions })
		t.Logf("seconds until the %s calls of %d functions have started: %.1f", round, functions, time.Since(start).Seconds())
	}
}
