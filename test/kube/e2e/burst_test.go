package e2e

import (
	"fmt"
	"maps"
	"testing"
	"time"
)

// scaleToZero is a function that scales to zero one hour after its last
// request.
func scaleToZero(name string, annotations map[string]string) functionSpec {
	a := map[string]string{"weir/function": "true", "weir/zero": "true", "weir/zero-after": "1h"}
	maps.Copy(a, annotations)
	return functionSpec{Name: name, Annotations: a}
}

func urls(instances []instance) []string {
	var all []string
	for _, w := range instances {
		all = append(all, w.url)
	}
	return all
}

// mixed alternates GETs with POSTs of 5 B and 1 MB.
func mixed(path string) func(n int64) request {
	return func(n int64) request {
		switch n % 6 {
		case 0, 1, 2:
			return request{Path: path}
		case 3, 4:
			return request{Path: path, Body: randomBody(n, 5)}
		}
		return request{Path: path, Body: randomBody(n, 1<<20)}
	}
}

// 300 requests at once over both instances of weir scale a function from zero with a single
// write, and new pods serve all of them.
func TestBurstFromZero(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	f := r.deploy(t, scaleToZero("burst", nil))
	var median, last []time.Duration
	rounds := shortOrLong(1, 20)
	for range rounds {
		f.scale(t, 0)
		f.waitUntilZero(t)
		res := f.burst(t)
		median, last = append(median, quantile(res.Took, .5)), append(last, quantile(res.Took, 1))
	}
	measured.add(fmt.Sprintf("%d × zero → 300 at once over two instances, 5 B and 1 MB among them", rounds),
		fmt.Sprintf("median %s, last %s", ms(quantile(median, .5)), ms(quantile(last, 1))), "all 200 from new pods, 1 write from 0")
}

func (f *function) burst(t *testing.T) *result {
	t.Helper()
	if n := f.endpoints(t); n != 0 {
		t.Fatalf("%d endpoints before the first request", n)
	}
	mark, begin := f.r.c.auditPosition(t), time.Now()
	res := startLoad(t, load{URLs: urls(f.r.instances(t, 2)), Clients: 300, N: 300, Next: mixed(f.path())}).wait()
	res.expectNoFailures(t, "burst")
	if res.OK != 300 || len(res.Pods) == 0 {
		t.Errorf("%d of 300 succeeded, by %v", res.OK, res.Pods)
	}
	for pod, started := range res.Started {
		if started.Before(begin) {
			t.Errorf("pod %s responded, but started at %v, before the burst", pod, started)
		}
	}
	fromZero := 0
	for _, w := range f.replicaWrites(t, mark, 0) {
		t.Log(w)
		if w.Old == 0 && w.New > 0 && w.byWeir() && w.Done {
			fromZero++
		}
	}
	if fromZero != 1 {
		t.Errorf("%d writes from zero, want 1", fromZero)
	}
	return res
}

// 300 clients without pauses call a function at zero. This is the load of pull request 1734 of
// OpenFaaS's gateway, which then queried its provider for every request. weir must not do that.
func TestLoadFromZeroDoesNotPollTheAPIServer(t *testing.T) {
	c := requireNode(t)
	r := sharedRelease(t)
	f := r.deploy(t, scaleToZero("env", map[string]string{"weir/max": "4"}))
	f.waitUntilZero(t)
	instances := r.instances(t, 2)
	mark := c.auditPosition(t)
	running := startLoad(t, load{URLs: urls(instances), Clients: 300, Next: func(int64) request { return request{Path: f.path()} }})
	duration := shortOrLong(10*time.Second, time.Minute)
	time.Sleep(duration)
	res := running.stop()
	res.expectNoFailures(t, "300 clients")
	reads, total := map[string]int{}, 0
	for _, call := range c.audit(t, mark) {
		if call.byWeir() && call.reads() {
			reads[call.Verb+" "+call.ObjectRef.Resource]++
			total++
		}
	}
	if total*10 > res.Done {
		t.Errorf("%d reads of the API server for %d requests: more than a tenth: %v", total, res.Done, reads)
	}
	fromZero, conflicts := 0, 0
	for _, w := range f.replicaWrites(t, mark, 0) {
		t.Log(w)
		switch {
		case w.Old == 0 && w.Done:
			fromZero++
		case !w.Done:
			conflicts++
		}
		if w.Done && w.New < w.Old {
			t.Errorf("replicas removed under load: %v", w)
		}
	}
	if fromZero != 1 {
		t.Errorf("%d writes from zero, want 1", fromZero)
	}
	measured.add(fmt.Sprintf("300 clients for %v from zero, over two instances of weir", duration),
		fmt.Sprintf("%d requests, %d errors, %.0f/s on %d pods; median %s, 99 %% %s; reads of the API server: %d; writes from 0: %d; writes rejected as conflicts: %d",
			res.Done, len(res.Failures), float64(res.Done)/res.End.Sub(res.Begin).Seconds(), len(res.Pods),
			ms(quantile(res.Took, .5)), ms(quantile(res.Took, .99)), total, fromZero, conflicts),
		"no error, reads ≤ a tenth of the requests")
}

// A function scales from zero and back. This test runs on every cluster.
func TestFromZeroAndBack(t *testing.T) {
	requireCluster(t)
	r := sharedRelease(t)
	f := r.deploy(t, scaleToZero("back", map[string]string{"weir/zero-after": "3s"}))
	for range shortOrLong(2, 30) {
		f.waitUntilZero(t)
		begin := time.Now()
		res := startLoad(t, load{URLs: urls(r.instances(t, 2)), Clients: 20, N: 20, Next: mixed(f.path())}).wait()
		res.expectNoFailures(t, "from zero")
		for pod, started := range res.Started {
			if started.Before(begin) {
				t.Errorf("pod %s responded, but started at %v, before the first request", pod, started)
			}
		}
	}
	f.waitUntilZero(t)
}
