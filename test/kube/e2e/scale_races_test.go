package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
)

// When weir removes replicas, busy pods are deleted last, and their long
// requests finish.
func TestBusyPodsAreKept(t *testing.T) {
	r := faultRelease(t)
	const pods, remaining = 5, 2
	d := neverIdle("busy", pods)
	d.Annotations["weir/target"], d.Annotations["weir/zero-after"] = "1000", "1h"
	d.Env = map[string]string{"max_inflight": "1"} // one request per pod
	f := r.deploy(t, d)
	f.waitForReplicas(t, pods)
	instances := urls(r.instances(t, 2))
	for range shortOrLong(1, 4) {
		mark := r.c.auditPosition(t)
		busy, calls := f.occupy(t, instances, remaining)
		r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "--overwrite", fmt.Sprintf("weir/min=%d", remaining), fmt.Sprintf("weir/max=%d", remaining))
		f.waitForReplicas(t, remaining)
		f.waitForPodCount(t, remaining)
		pods, err := f.pods()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range pods {
			if !slices.Contains(busy, p.Metadata.Name) {
				t.Errorf("idle pod %s was kept; busy pods: %v", p.Metadata.Name, busy)
			}
		}
		calls.finish(t)
		for _, w := range f.expectRecordedWrites(t, mark, 5, remaining, remaining) {
			t.Log(w)
		}
		r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "--overwrite", "weir/min=5", "weir/max=8")
		f.waitForReplicas(t, 5)
	}
	measured.add("5 pods scaled to 2 while 2 were busy", "the busy pods were kept, and their calls got 200", "")
}

// occupied are long requests in flight.
type occupied struct {
	all    sync.WaitGroup
	mu     sync.Mutex
	errors []error
}

func (o *occupied) finish(t *testing.T) {
	t.Helper()
	o.all.Wait()
	for _, err := range o.errors {
		t.Errorf("a long request: %v", err)
	}
}

// occupy starts a long request on each of n pods and returns the pods' names.
func (f *function) occupy(t *testing.T, instances []string, n int) (busy []string, o *occupied) {
	t.Helper()
	o = &occupied{}
	pods := make(chan string, n)
	for i := range n {
		o.all.Go(func() {
			// The response starts at once, and its header names the pod.
			resp, err := http.Get(fmt.Sprintf("%s%s/sse?n=40&ms=400", instances[0], f.path()))
			if err != nil {
				pods <- ""
				o.addError(fmt.Errorf("call %d: %w", i, err))
				return
			}
			defer resp.Body.Close()
			pods <- resp.Header.Get("X-Pod")
			size := 0
			for buf := make([]byte, 512); ; {
				n, err := resp.Body.Read(buf)
				if size += n; err != nil {
					break
				}
			}
			want := 0
			for i := range 40 {
				want += len(fmt.Sprintf("data: %d\n\n", i))
			}
			if resp.StatusCode != http.StatusOK || size != want {
				o.addError(fmt.Errorf("call %d: %s with %d bytes of %d", i, resp.Status, size, want))
			}
		})
	}
	for range n {
		name := <-pods
		if name == "" || slices.Contains(busy, name) {
			t.Fatalf("the long requests went to %v and %q, want %d pods", busy, name, n)
		}
		busy = append(busy, name)
	}
	return busy, o
}

func (o *occupied) addError(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.errors = append(o.errors, err)
}

// Requests that arrive while a function scales to zero all succeed.
func TestScaleToZeroRacesWithRequests(t *testing.T) {
	r := faultRelease(t)
	const functions = 6
	rounds := shortOrLong(3, 30)
	instances := urls(r.instances(t, 2))
	var all sync.WaitGroup
	var mu sync.Mutex
	sent, atZero, byOldPods := 0, 0, 0
	mark := r.c.auditPosition(t)
	var fs []*function
	for i := range functions {
		d := idleFunction(fmt.Sprintf("race-%d", i))
		d.Replicas = 0
		d.Annotations["weir/zero-after"] = "1s"
		d.Env = map[string]string{"healthcheck_interval": "1s"}
		fs = append(fs, r.deploy(t, d))
	}
	for i, f := range fs {
		all.Go(func() {
			for round := range rounds {
				woken := startLoad(t, load{URLs: instances, Clients: 2, N: 2, Next: steadyRequest(f.path())}).wait()
				race := f.race(t, instances, (i+round)%2 == 0)
				mu.Lock()
				for _, res := range []*result{woken, race.result} {
					res.expectNoFailures(t, fmt.Sprintf("%s, round %d", f.name, round))
					sent += res.Done
				}
				atZero += race.atZero
				byOldPods += race.byOldPods
				mu.Unlock()
			}
		})
	}
	all.Wait()
	toZero := 0
	for _, f := range fs {
		for _, w := range f.expectRecordedWrites(t, mark, 0, 0, 20) {
			if w.Done && w.Old > 0 && w.New == 0 {
				toZero++
			}
		}
	}
	if toZero < functions {
		t.Errorf("%d functions scaled to zero %d times: too few for this test", functions, toZero)
	}
	measured.add("requests while functions scale to zero", fmt.Sprintf("%d requests, functions scaled to zero %d times; %d requests sent at 0 replicas, %d served by pods from before; all 200",
		sent, toZero, atZero, byOldPods), "all 200")
}

type raceResult struct {
	result            *result
	atZero, byOldPods int
}

// race sends requests at about the time at which a function scales to zero: as soon as its
// replicas are 0 if waitForZero is true, otherwise at a random time before or after.
func (f *function) race(t *testing.T, instances []string, waitForZero bool) raceResult {
	before := map[string]bool{}
	pods, err := f.pods()
	if err != nil {
		t.Error(err)
	}
	for _, p := range pods {
		before[p.Metadata.Name] = true
	}
	var out raceResult
	if waitForZero {
		for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
			if n, err := f.replicas(); err == nil && n == 0 {
				break
			}
		}
	} else {
		time.Sleep(700*time.Millisecond + rand.N(time.Second))
	}
	if n, err := f.replicas(); err == nil && n == 0 {
		out.atZero = 12
	}
	out.result = startLoad(t, load{URLs: instances, Clients: 4, N: 12, Pause: rand.N(150 * time.Millisecond), Next: steadyRequest(f.path())}).wait()
	for name, n := range out.result.Pods {
		if before[name] {
			out.byOldPods += n
		}
	}
	return out
}

// Manual changes of replicas and settings apply at once.
func TestManualChangesUnderLoad(t *testing.T) {
	r := faultRelease(t)
	d := functionSpec{Name: "manual", Replicas: 1, Labels: map[string]string{
		"faas_function": "manual", "com.openfaas.scale.type": "capacity", "com.openfaas.scale.target": "100",
		"com.openfaas.scale.max": "5", "com.openfaas.scale.min": "1",
	}}
	f, l, mark := underLoad(t, r, d, urls(r.instances(t, 2))...)
	applied := func(what string, n int, change func()) {
		begin := time.Now()
		change()
		f.waitForReplicas(t, n)
		measured.add(what+" → "+fmt.Sprint(n)+" ready pods", ms(time.Since(begin)), "")
		l.waitForMore(t, 50)
	}
	applied("kubectl scale --replicas=3", 3, func() { f.scale(t, 3) })
	applied("kubectl edit of target to 0.2", 5, func() {
		editor := filepath.Join(t.TempDir(), "editor")
		if err := os.WriteFile(editor, []byte("#!/bin/sh\nexec sed -i 's/scale.target: \"100\"/scale.target: \"0.2\"/' \"$1\"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(r.c.kubectlBin, "--kubeconfig", r.c.kubeconfig, "-n", r.namespace, "edit", "deployment", f.name)
		cmd.Env = append(os.Environ(), "KUBE_EDITOR="+editor)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("kubectl edit: %v: %s", err, out)
		}
	})
	applied("kubectl label max=2", 2, func() {
		r.c.k(t, "-n", r.namespace, "label", "deployment", f.name, "--overwrite", "com.openfaas.scale.max=2")
	})
	applied("kubectl label min=4 max=4", 4, func() {
		r.c.k(t, "-n", r.namespace, "label", "deployment", f.name, "--overwrite", "com.openfaas.scale.min=4", "com.openfaas.scale.max=4")
	})
	res := l.stop()
	res.expectNoFailures(t, "changes by hand")
	for _, w := range f.expectRecordedWrites(t, mark, 1, 2, 5) {
		t.Log(w)
	}
}

// A Deployment is deleted and created again under load. Requests get 404 in
// between, and succeed afterwards.
func TestDeletedAndRecreatedUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	d := neverIdle("recreated", pods)
	f, l, _ := underLoad(t, r, d, urls(r.instances(t, 2))...)
	for range shortOrLong(1, 4) {
		deleted := time.Now()
		r.c.k(t, "-n", r.namespace, "delete", "deployment", f.name, "--wait=false")
		for _, w := range r.instances(t, 2) {
			eventually(t, w.name+" knows that "+f.name+" is deleted", func() error {
				resp, err := plainClient.Get(w.url + f.path())
				if err != nil {
					return err
				}
				resp.Body.Close()
				if resp.StatusCode != http.StatusNotFound {
					err = fmt.Errorf("%s", resp.Status)
				}
				return err
			})
		}
		l.waitForMore(t, 50)
		mark := r.c.auditPosition(t)
		f = r.deploy(t, d)
		created := time.Now()
		f.waitForReplicas(t, pods)
		l.waitForMore(t, 100)
		l.result.mu.Lock()
		notFound, rest := 0, []failure(nil)
		for _, x := range l.result.Failures {
			if x.Status == http.StatusNotFound && x.At.After(deleted) && x.Sent.Before(created) {
				notFound++
			} else {
				rest = append(rest, x)
			}
		}
		l.result.Failures = rest
		l.result.mu.Unlock()
		if notFound == 0 {
			t.Error("no request got 404 while the function was deleted")
		}
		f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	}
	l.stop().expectNoFailures(t, "deletion of the function")
}
