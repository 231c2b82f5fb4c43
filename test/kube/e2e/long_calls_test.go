package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/ledgertest"
)

// A pod that weir removes finishes its calls first, however short its grace period is, and gets
// no new ones from any instance.
func TestRemovedPodsFinishTheirCalls(t *testing.T) {
	r := requireNode(t).installWithNATS(t, "removed")
	together(t, map[string]func(*testing.T){
		"deployment":  func(t *testing.T) { testRemovedPods(t, r, "Deployment") },
		"statefulset": func(t *testing.T) { testRemovedPods(t, r, "StatefulSet") },
	})
}

func testRemovedPods(t *testing.T, r *release, kind string) {
	const (
		pods  = 3
		grace = 3 * time.Second
		// So many short calls overlap, so that no pod becomes idle by chance.
		trickle = 6
	)
	name, minimum := strings.ToLower(kind), fmt.Sprint("weir/min=", pods)
	f := &app{function: r.deploy(t, functionSpec{
		Name: name, Image: "worker", Replicas: pods, Grace: int(grace.Seconds()),
		Annotations: map[string]string{"weir/function": "true", "weir/min": fmt.Sprint(pods), "weir/down-window": "off"},
		Patch:       func(d map[string]any) { d["kind"] = kind },
	})}
	f.kind = name
	t.Cleanup(func() { f.k(t, "delete", f.resource(), name, "--wait=false") })
	f.waitForReplicas(t, pods)
	book, records := f.submit(t)
	held := records.HoldOnReplicas(pods)
	records.Feed(pods+trickle, 700*time.Millisecond, time.Second, 1300*time.Millisecond)
	nextRuns := func(n int) []ledgertest.Run {
		t.Helper()
		from := time.Now()
		return book.WaitForRuns("further calls begin", n, func(run ledgertest.Run) bool { return run.Began.After(from) })
	}

	book.Phase("the load falls and returns", func() {
		f.annotate(t, "weir/min-")
		marked := f.waitForDrainingPods(t, book, pods-1)
		nextRuns(2 * trickle) // these may have been sent before an instance saw the marks
		for _, run := range nextRuns(6 * trickle) {
			if slices.Contains(marked, run.Replica) {
				t.Errorf("a draining pod got a call: %v", run)
			}
		}
		f.annotate(t, minimum)
		f.waitForDrainingPods(t, book, 0)
		from := time.Now()
		for _, pod := range marked {
			book.WaitForRuns(pod+" gets calls again", 1, func(run ledgertest.Run) bool { return run.Replica == pod && run.Began.After(from) })
		}
	})
	book.Phase("scale-down", func() {
		f.annotate(t, "weir/min-")
		// The lower ordinal becomes idle first, which a StatefulSet cannot remove first.
		for i, pod := range f.waitForDrainingPods(t, book, pods-1) {
			held[pod].FinishIn(time.Duration(i+1) * 3 * grace)
		}
		f.waitForAtMostPods(t, 1)
	})
	book.Phase("weir/stopped", func() {
		f.annotate(t, "weir/stopped=true")
		held[f.waitForDrainingPods(t, book, 1)[0]].FinishIn(3 * grace)
		f.waitUntilZero(t)
		f.annotate(t, "weir/stopped-")
	})
	t.Logf("%d records", records.ExpectEachRanOnce())
	for _, w := range r.instances(t, 2) {
		if w.metric(t, "weir_async_deliveries_total", name+"."+r.namespace) == 0 {
			t.Errorf("%s has delivered no call", w.name)
		}
	}
}

// With no setting but terminationGracePeriodSeconds, an evicted pod gives its calls that time,
// and its server still has the time to save. A call that needs longer is reported beforehand, and
// runs again without using an attempt.
func TestEvictionGivesCallsTheGracePeriod(t *testing.T) {
	const (
		grace = 50 * time.Second
		// fitting is more than fwatchdog's default drain, and less than grace without kill_grace.
		fitting = 39 * time.Second
	)
	r := asyncRelease(t)
	save := ledgertest.Start(t, r.c.nodeIP(t)).NewRecord(time.Second)
	f := r.deploy(t, functionSpec{
		Name: r.unused("evicted"), Image: "worker", Replicas: 1, Grace: int(grace.Seconds()), Env: map[string]string{"save": save.URL},
		// A call that waited as for a retry would not run again within the test.
		Annotations: map[string]string{"weir/function": "true", "weir/retry-attempts": "1",
			"weir/retry-min-wait": "1h", "weir/retry-max-wait": "1h", "weir/retry-jitter": "none"},
	})
	f.waitForReplicas(t, 1)
	_, records := f.submit(t)
	fits, outlasts := records.Add(ledgertest.Held), records.Add(ledgertest.Held)
	fits.WaitForStart(1)
	first := outlasts.WaitForStart(1)
	t.Run("status", func(t *testing.T) {
		text := f.waitForStatus(t, "reports long calls", func(s string) bool { return strings.Contains(s, "Long calls") })
		t.Log(text)
		if ran := time.Since(first.Began); ran < fitting || !strings.Contains(text, "terminationGracePeriodSeconds") {
			t.Errorf("reported after %v, want the name of the setting, and not before %v", ran, fitting)
		}
	})

	evicted := time.Now()
	fits.FinishIn(fitting)
	r.evict(t, first.Replica)
	if run := fits.WaitForEnd(); run.Cut {
		t.Fatalf("%v after the eviction: %v", run.Ended.Sub(evicted), run)
	}
	if run := save.WaitForEnd(); run.Cut {
		t.Errorf("the server had no time to save: %v", run)
	}
	cut, again := outlasts.WaitForEnd(), outlasts.WaitForStart(2)
	expectWithin(t, "the cut call runs again", again.Began.Sub(cut.Ended), 5*time.Second)
	outlasts.Finish()
	records.ExpectSucceeded()
	if text, err := r.commandOutput(t.Context(), r.instances(t, 1)[0], "status", f.name); err != nil || strings.Contains(strings.ToLower(text), "crash") {
		t.Errorf("want no crash in the status: %v\n%s", err, text)
	}
	measured.add(fmt.Sprintf("eviction with a grace period of %v: a longer call", grace),
		fmt.Sprintf("cut after %.1f s, runs again %s later", cut.Ended.Sub(evicted).Seconds(), ms(again.Began.Sub(cut.Ended))), "again within 5 s")
}

// With the embedded store, no other instance can serve while weir stops. So it serves until its
// calls have ended.
func TestUpgradeServesUntilCallsEnd(t *testing.T) {
	const rest = 45 * time.Second // of the call; within the chart's shutdownTimeout
	c := requireNode(t)
	r := c.installWithEmbeddedStore(t, "serving")
	f := r.deploy(t, functionSpec{Name: "job", Image: "worker", Replicas: 1, Annotations: map[string]string{"weir/function": "true"}})
	f.waitForReplicas(t, 1)
	visits := f.startVisitorsThroughWeir(t)
	_, records := f.submit(t)
	long := records.Add(ledgertest.Held)
	long.WaitForStart(1)
	waitForWeir := func(what string, stopping bool) {
		t.Helper()
		eventually(t, what, func() error {
			pods, err := c.pods(r.namespace, "app.kubernetes.io/name=weir")
			if err == nil && (len(pods) != 1 || (pods[0].Metadata.DeletionTimestamp != nil) != stopping) {
				err = errors.New(describePods(pods))
			}
			return err
		})
	}

	c.helm(t, "upgrade", "weir", root+"/chart", "-n", r.namespace, "--reset-then-reuse-values", "--set", "resources.requests.cpu=11m")
	waitForWeir("weir is told to stop", true)
	long.FinishIn(rest)
	ended := long.WaitForEnd().Ended
	waitForWeir("weir has a new pod", false)
	visits.waitForMore(t, 4)
	records.ExpectEachRanOnce()
	res := visits.stop()
	// The last request before the end may arrive after it.
	early := slices.DeleteFunc(slices.Clone(res.Failures), func(f failure) bool { return f.Sent.After(ended.Add(-visitInterval)) })
	if len(early) > 0 {
		t.Errorf("%d requests failed while the call was running; the first: %v", len(early), early[0])
	}
	measured.add(fmt.Sprintf("helm upgrade with the embedded store beside a call of %v: failed requests, at 2 per second", rest),
		fmt.Sprintf("%d during the call, %d after it", len(early), len(res.Failures)-len(early)), "0 during the call")
}

// submit starts a ledger, and weir calls submit through weir's Service. The function's image must be worker.
func (f *function) submit(t *testing.T) (*ledgertest.Ledger, *ledgertest.Dataset) {
	t.Helper()
	book := ledgertest.Start(t, f.r.c.nodeIP(t))
	return book, book.Submit(f.r.weirCommand(t.Context(), f.r.workingService(t), "calls", "submit", f.name))
}

func (f *function) startVisitorsThroughWeir(t *testing.T) *visitors {
	t.Helper()
	return startVisitors(t, f.r.workingService(t)+f.path())
}

// workingService returns the URL of weir's Service once kube-proxy forwards it.
func (r *release) workingService(t *testing.T) string {
	t.Helper()
	url := r.service(t, "weir")
	eventually(t, "weir's Service works", func() error {
		_, _, err := tryDo(http.MethodGet, url+"/healthz", nil)
		return err
	})
	return url
}

// waitForStatus returns the first output of weir status NAME that matches.
func (f *function) waitForStatus(t *testing.T, what string, match func(string) bool) (text string) {
	t.Helper()
	w := f.r.instances(t, f.r.count())[0]
	pace := time.Tick(time.Second)
	eventually(t, "weir status "+what, func() (err error) {
		<-pace
		text, err = f.r.commandOutput(t.Context(), w, "status", f.name)
		if err == nil && !match(text) {
			err = errors.New(text)
		}
		return err
	})
	return text
}

// waitForDrainingPods waits until weir has marked exactly n pods, and returns their sorted names.
// It ends the test if a call is cut.
func (f *function) waitForDrainingPods(t *testing.T, book *ledgertest.Ledger, n int) (names []string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d pods of %s are draining", n, f.name), func() error {
		book.RequireNoCuts()
		pods, err := f.currentPods()
		names = nil
		for _, p := range pods {
			if _, marked := p.Metadata.Annotations["weir.run/draining"]; marked {
				names = append(names, p.Metadata.Name)
			}
		}
		if err == nil && len(names) != n {
			err = fmt.Errorf("%v of %s", names, describePods(pods))
		}
		return err
	})
	slices.Sort(names)
	return names
}
