package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/ledgertest"
)

// dayStack has the one setting that a function with long calls needs. The other variables select the worker's behavior.
const dayStack = `functions:
  job:
    image: weir/worker:` + imageTag + `
    environment: {shutdown_timeout: 3m, %s}
`

// A dataset runs beside steady requests while its function is scaled up, gets a good, a slowly
// starting and a crashing version, is rolled back, and is scaled down. No request fails, and each
// record starts once. Whatever dayStack does not set has its default.
func TestOrdinaryDay(t *testing.T) {
	runOrdinaryDay(t, requireNode(t).installWithEmbeddedStore(t, "day"), "the embedded store", func(*ledgertest.Ledger, *ledgertest.Dataset) {})
}

// runOrdinaryDay calls maintain after the scale-up.
func runOrdinaryDay(t *testing.T, r *release, store string, maintain func(*ledgertest.Ledger, *ledgertest.Dataset)) {
	// The busy number of calls needs so many pods, the peak two more, and the quiet one only one.
	const busy, peak, quiet, pods = 110, 200, 12, 3
	var durations []time.Duration
	for _, seconds := range []time.Duration{120, 5, 20, 10, 75, 5, 40, 15} {
		durations = append(durations, seconds*time.Second)
	}
	// Generated manifests leave the user and the capabilities to the image.
	r.c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce-")
	f := &app{function: &function{r: r, name: "job", label: "faas_function"}}
	deploy := func(variables string) { r.manifest(t, r.generate(t, fmt.Sprintf(dayStack, variables))) }
	deploy("version: first")
	f.waitForReplicas(t, 1)
	visits := f.startVisitorsThroughWeir(t)
	book, records := f.submit(t)
	rolledOut := func(version string) {
		t.Helper()
		f.waitForRollout(t)
		from := time.Now()
		// There may be fewer pods for a while, because the old ones still carry a part of the load.
		eventually(t, "each ready pod gets calls as the version "+version, func() error {
			ready := f.readyPodNames(t)
			idle := slices.Clone(ready)
			for _, run := range book.Runs(func(run ledgertest.Run) bool { return run.Version == version && run.Began.After(from) }) {
				idle = slices.DeleteFunc(idle, func(name string) bool { return name == run.Replica })
			}
			if len(ready) < pods-1 || len(idle) > 0 {
				return fmt.Errorf("%v are ready, and %v have got none", ready, idle)
			}
			return nil
		})
	}
	// expectBusyPodsWent shows that a phase has put calls at risk.
	expectBusyPodsWent := func(before []string) {
		t.Helper()
		now := f.readyPodNames(t)
		left := book.Runs(func(run ledgertest.Run) bool {
			return run.Running() && slices.Contains(before, run.Replica) && !slices.Contains(now, run.Replica)
		})
		if len(left) == 0 {
			t.Errorf("no call runs on a removed pod; before: %v, now: %v", before, now)
		}
		t.Logf("%d calls run on removed pods", len(left))
	}
	const badVersion = "new version does not start"

	records.Feed(quiet, durations...)
	book.Phase("scale-up", func() {
		records.Feed(busy, durations...)
		f.waitForReadyPods(t, pods)
		rolledOut("first")
	})
	maintain(book, records)
	book.Phase("good version", func() {
		before := f.readyPodNames(t)
		deploy("version: good")
		rolledOut("good")
		expectBusyPodsWent(before)
	})
	book.Phase("slowly starting version", func() {
		before := f.readyPodNames(t)
		deploy("version: slow, listen_after: 45s")
		// Each pod has the whole time of a wait.
		book.WaitForRuns("the first slow pod gets calls", 1, func(run ledgertest.Run) bool { return run.Version == "slow" })
		rolledOut("slow")
		expectBusyPodsWent(before)
	})
	book.Phase("crashing version", func() {
		before := f.readyPodNames(t)
		deploy("version: crashing, listen_after: 8s, crash: always")
		t.Log(f.waitForStatus(t, "reports the new version", func(s string) bool { return strings.Contains(s, badVersion) }))
		records.Feed(peak, durations...)
		book.WaitForRuns("the old version gets another pod", 1, func(run ledgertest.Run) bool {
			return run.Version == "slow" && !slices.Contains(before, run.Replica)
		})
		records.Feed(busy, durations...)
		f.waitForStatus(t, "wants fewer replicas", func(s string) bool {
			replicas, err := f.replicas()
			return strings.Contains(s, "needed pods of the old version") || err == nil && replicas <= pods
		})
		visits.waitForMore(t, 10) // a reduction would take effect meanwhile
		if now := f.readyPodNames(t); len(now) < pods {
			t.Errorf("the ready pods are %v, and were %v", now, before)
		}
	})
	book.Phase("rollback", func() {
		before := f.readyPodNames(t)
		f.k(t, "rollout", "undo", f.resource(), f.name, "--to-revision=2")
		rolledOut("good")
		expectBusyPodsWent(before)
		f.waitForStatus(t, "no longer reports the new version", func(s string) bool { return !strings.Contains(s, badVersion) })
	})
	book.Phase("scale-down", func() {
		f.waitForReadyPods(t, pods)
		before := f.readyPodNames(t)
		records.Feed(quiet, durations...)
		held := records.HoldOnReplicas(pods) // whenever weir decides, no pod is idle
		// These are two waits, because weir may keep pods for minutes after it has seen slow starts.
		eventually(t, "the load has fallen", func() error {
			if n := len(book.Runs(ledgertest.Run.Running)); n > quiet {
				return fmt.Errorf("%d calls run", n)
			}
			return nil
		})
		f.waitForReadyPods(t, 1)
		expectBusyPodsWent(before)
		for _, record := range held {
			record.FinishIn(40 * time.Second) // more than fwatchdog's default drain
		}
	})
	n := records.ExpectEachRanOnce()
	f.waitForAtMostPods(t, 1)
	res := visits.stop()
	res.expectNoFailures(t, "steady requests")
	starts := len(book.Runs(func(ledgertest.Run) bool { return true }))
	measured.add("an ordinary day with calls of 5 to 120 s and "+store,
		fmt.Sprintf("%d starts of %d records; %d of %d requests failed", starts, n, len(res.Failures), res.Done), "each once; 0 failed")
}

// generate returns the manifests of weir generate, with the pull policy that the node needs.
func (r *release) generate(t *testing.T, stack string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "stack.yaml")
	if err := os.WriteFile(path, []byte(stack), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := r.weirCommand(t.Context(), "", "generate", "-f", path)
	cmd.Stderr = t.Output()
	manifests, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return strings.ReplaceAll(string(manifests), "imagePullPolicy: Always", "imagePullPolicy: Never")
}

// readyPodNames returns the sorted names of the pods that are ready and not being deleted.
func (f *function) readyPodNames(t *testing.T) (names []string) {
	t.Helper()
	pods, err := f.currentPods()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pods {
		if p.ready() {
			names = append(names, p.Metadata.Name)
		}
	}
	slices.Sort(names)
	return names
}
