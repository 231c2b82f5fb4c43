package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// No request fails while pods are replaced by a rolling update or by deletion.
func TestRollingUpdateUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 3
	f, l, mark := underLoad(t, r, neverIdle("rolled", pods), urls(r.instances(t, 2))...)
	for i := range shortOrLong(1, 5) {
		r.c.k(t, "-n", r.namespace, "patch", "deployment", f.name, "-p",
			fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{"e2e/update":"%d"}}}}}`, i))
		r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/"+f.name, "--timeout", waitTimeout.String())
	}
	f.waitForPodCount(t, pods)
	l.waitForMore(t, 50)
	res := l.stop()
	res.expectNoFailures(t, "rolling update")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	if len(res.Pods) < 2*pods {
		t.Errorf("responses came from %d pods, want %d old and %d new ones", len(res.Pods), pods, pods)
	}
	measured.add("rolling update of 3 pods under load", res.counts(failureSummary{}), "0 lost")
}

// waitForPodCount waits until the function has at most n pods, including
// terminating ones.
func (f *function) waitForPodCount(t *testing.T, n int) {
	t.Helper()
	eventually(t, "the old pods are gone", func() error {
		pods, err := f.pods()
		if err == nil && len(pods) > n {
			err = fmt.Errorf("%d pods", len(pods))
		}
		return err
	})
}

func TestPodsDeletedUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	f, l, mark := underLoad(t, r, neverIdle("deleted", pods), urls(r.instances(t, 2))...)
	deleted := 0
	for range shortOrLong(1, 5) {
		old, err := f.pods()
		if err != nil {
			t.Fatal(err)
		}
		// Pods are deleted faster than they are replaced: for a while all of them
		// are terminating.
		for _, p := range old {
			if p.Metadata.DeletionTimestamp == nil {
				r.c.k(t, "-n", r.namespace, "delete", "pod", p.Metadata.Name, "--wait=false")
				deleted++
			}
		}
		f.waitForReplicas(t, pods)
		l.waitForMore(t, 50)
	}
	f.waitForPodCount(t, pods)
	l.waitForMore(t, 50)
	res := l.stop()
	res.expectNoFailures(t, "pod deletion")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	measured.add(fmt.Sprintf("%d pods of 2 deleted under load", deleted), res.counts(failureSummary{}), "0 lost")
}

// restarts is how often containers of the function were restarted.
func (f *function) restarts() (n int, err error) {
	pods, err := f.pods()
	for _, p := range pods {
		for _, c := range p.Status.ContainerStatuses {
			n += c.RestartCount
		}
	}
	return n, err
}

// waitForRestarts waits until containers of the function have been restarted n times.
func (f *function) waitForRestarts(t *testing.T, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d restarts of %s", n, f.name), func() error {
		got, err := f.restarts()
		if err == nil && got != n {
			err = fmt.Errorf("%d", got)
		}
		return err
	})
}

// All processes of a pod are killed. Its GETs are repeated on another pod; its
// POSTs get 502.
func TestPodKilledUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	f, l, mark := underLoad(t, r, neverIdle("killed", pods), urls(r.instances(t, 2))...)
	var kills []kill
	interrupted := 0
	for i := range shortOrLong(2, 8) {
		all, err := f.pods()
		if err != nil {
			t.Fatal(err)
		}
		long := f.startLongRequests(t, urls(r.instances(t, 2)))
		// Kubernetes delays each further restart of a container, so the pods take
		// turns.
		kills = append(kills, r.c.podKill(t, r.namespace, all[i%len(all)].Metadata.Name))
		res := long.wait()
		v := res.afterPodKills(kills, false)
		v.check(t, "long requests")
		if v.interrupted == 0 || v.interrupted == longRequests/2 || res.OK != longRequests-v.interrupted {
			t.Errorf("%d long POSTs on two pods: %d got 502, and %d of %d requests 200", longRequests/2, v.interrupted, res.OK, longRequests)
		}
		interrupted += v.interrupted
		f.waitForRestarts(t, len(kills))
		f.waitForReplicas(t, pods)
		l.waitForMore(t, 50)
	}
	res := l.stop()
	v := res.afterPodKills(kills, false)
	v.check(t, "pod-kill")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	v.interrupted += interrupted
	measured.add(fmt.Sprintf("%d × kill -9 of a pod's processes under load", len(kills)), res.counts(v), "0 lost")
}

// longRequests is the number of requests of startLongRequests; half of them are
// POSTs.
const longRequests = 16

// startLongRequests sends requests of 4 s and returns when the pods are running
// them.
func (f *function) startLongRequests(t *testing.T, instances []string) *runningLoad {
	t.Helper()
	before := f.inFlight(t)
	var posts atomic.Int64
	l := startLoad(t, load{URLs: instances, Clients: longRequests, N: longRequests, Next: func(n int64) request {
		s := request{Path: f.path() + "?ms=4000"}
		if posts.Add(1) <= longRequests/2 { // if the methods took turns like the pods, one pod could get all POSTs
			s.Body = randomBody(n, 5)
		}
		return s
	}})
	// Requests of the steady load start and end meanwhile, so a few of the long requests may
	// not have started yet. That does not matter.
	eventually(t, "the long requests have started", func() error {
		if n := f.inFlight(t); n < before+longRequests/2 {
			return fmt.Errorf("%v in flight, %v before", n, before)
		}
		return nil
	})
	return l
}

// inFlight is the number of requests in flight that the pods' watchdogs report.
func (f *function) inFlight(t *testing.T) (n float64) {
	t.Helper()
	pods, err := f.pods()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pods {
		resp, err := plainClient.Get("http://" + p.Status.PodIP + ":8081/metrics")
		if err != nil {
			continue // it is restarting
		}
		for in := bufio.NewScanner(resp.Body); in.Scan(); {
			if text, ok := strings.CutPrefix(in.Text(), "http_requests_in_flight "); ok {
				v, _ := strconv.ParseFloat(text, 64)
				n += v
			}
		}
		resp.Body.Close()
	}
	return n
}

// afterPodKills is afterPodKill for several kills.
func (r *result) afterPodKills(kills []kill, handlerOnly bool) failureSummary {
	v := failureSummary{unexplained: r.Failures}
	for _, k := range kills {
		one := (&result{Failures: v.unexplained}).afterPodKill(k, handlerOnly)
		v.interrupted, v.unexplained = v.interrupted+one.interrupted, one.unexplained
	}
	return v
}

// The kernel kills a handler that exceeds its pod's memory limit. The watchdog
// responds with 502 to the handler's requests; later ones go to another pod.
func TestPodOutOfMemoryUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	d := neverIdle("out-of-memory", pods)
	d.Memory = "96Mi"
	f, l, mark := underLoad(t, r, d, urls(r.instances(t, 2))...)
	var kills []kill
	for i := range shortOrLong(1, 4) {
		k := kill{from: time.Now()}
		resp, err := http.Post(r.instances(t, 2)[i%2].url+f.path()+"/alloc?mb=300", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		k.to = time.Now()
		kills = append(kills, k)
		if resp.StatusCode != http.StatusBadGateway {
			t.Errorf("the POST that killed its pod: %s %.200s, want 502", resp.Status, text)
		}
		f.waitForRestarts(t, len(kills)) // of a single pod: the POST was not repeated
		f.waitForReplicas(t, pods)
		l.waitForMore(t, 50)
	}
	res := l.stop()
	v := res.afterPodKills(kills, true)
	v.check(t, "out of memory")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	measured.add(fmt.Sprintf("%d × handler killed by the kernel for its memory under load", len(kills)), res.counts(v), "0 lost")
}
