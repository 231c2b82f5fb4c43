package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/ledgertest"
)

// Two functions differ only in whether their calls compute. Each gets 40 calls of 5 s.
func TestCallsThatFillTheCPULimitAddPods(t *testing.T) {
	c := requireNode(t)
	r := c.installWithEmbeddedStore(t, "processors")
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce-")
	for _, row := range []struct {
		name, compute     string
		pods, least, most int
	}{{"waits", "", 1, 40, 40}, {"computes", "yes", 3, 2, 12}} {
		r.manifest(t, r.generate(t, fmt.Sprintf(`functions:
  %s:
    image: weir/worker:%s
    environment: {compute: %q, GOMAXPROCS: 64}
    limits: {cpu: 300m}
    annotations: {weir/max: 3}
`, row.name, imageTag, row.compute)))
		f := &function{r: r, name: row.name, label: "faas_function"}
		f.waitForReplicas(t, 1)
		book, records := f.submit(t)
		for range 40 {
			records.Add(5 * time.Second)
		}
		records.ExpectEachRanOnce()
		pods, atOnce := map[string]bool{}, 0
		for _, run := range book.Runs(func(ledgertest.Run) bool { return true }) {
			pods[run.Replica] = true
			atOnce = max(atOnce, len(book.Runs(func(other ledgertest.Run) bool {
				return other.Replica == run.Replica && !other.Began.After(run.Began) && other.Ended.After(run.Began)
			})))
		}
		got, want := fmt.Sprintf("%d pods, with up to %d calls each", len(pods), atOnce), fmt.Sprintf("%d pods, with %d to %d", row.pods, row.least, row.most)
		measured.add("a function that "+row.name+", with a CPU limit", got, want)
		if len(pods) != row.pods || atOnce < row.least || atOnce > row.most {
			t.Errorf("%s: got %s, want %s", row.name, got, want)
		}
	}
}
