package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// Each of 400 records fits into a pod alone, but one in six needs a quarter of its memory. Nothing limits the calls.
func TestBatchThatKillsItsPodsFinishes(t *testing.T) {
	c := requireNode(t)
	for name, row := range map[string]struct {
		withNATS  bool
		image     string
		remedy    string
		mostKills int
		within    time.Duration
	}{
		"with fwatchdog": {image: "echo", remedy: "max_inflight", mostKills: 5, within: 4 * time.Minute},
		// weir cannot see the memory of these pods, so each is killed again after some dozens of records.
		// These kills often hit one good record three times, which then waits for up to six minutes like a deadly one.
		"two instances without fwatchdog": {withNATS: true, image: "echo-plain", remedy: "weir/concurrency", mostKills: 15, within: 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			var r *release
			if row.withNATS {
				r = c.installWithNATS(t, "oom-batch")
			} else {
				r = c.installWithEmbeddedStore(t, "oom-batch")
			}
			f := r.deploy(t, functionSpec{
				Name: "f", Image: row.image, Replicas: 1, Memory: "192Mi",
				Annotations: map[string]string{"weir/function": "true", "weir/max": "3"},
			})
			f.waitForReplicas(t, 1)

			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), row.within+6*time.Minute)
			defer cancel()
			submit := r.weirCommand(ctx, r.workingService(t), "calls", "submit", "f", "--path", "/decode")
			submit.Stdin = strings.NewReader(photosOfMixedSizes(400))
			var notes strings.Builder
			submit.Stderr = &notes
			most, err := f.peaksDuring(submit.Run)
			if err != nil {
				t.Fatalf("%v: %s", err, &notes)
			}
			took := time.Since(began)
			expectWithin(t, "the batch", took, row.within)

			kills := most.restarts
			measured.add("a batch that kills its pods, "+name, fmt.Sprintf("%d kills in %v", kills, took.Round(time.Second)), fmt.Sprintf("up to %d kills", row.mostKills))
			if kills == 0 || kills > row.mostKills {
				t.Errorf("the pods were killed %d times, want 1 to %d", kills, row.mostKills)
			}
			if most.replicas != 3 {
				t.Errorf("the waiting calls have led to %d replicas, want 3", most.replicas)
			}
			for _, want := range []string{"has run out of memory", "raise its memory limit", row.remedy} {
				if !strings.Contains(notes.String(), want) {
					t.Errorf("weir calls submit does not say %q:\n%s", want, &notes)
				}
			}
		})
	}
}

// peaks has the most replicas of a function, and the most restarts of its pods together.
type peaks struct{ replicas, restarts int }

// peaksDuring watches the function while run runs. A look at the end is too late: a call that three kills have hit waits for
// minutes, and weir meanwhile removes the idle pods with their restarts.
func (f *function) peaksDuring(run func() error) (peaks, error) {
	ended := make(chan error, 1)
	go func() { ended <- run() }()
	var (
		most peaks
		errs []error
	)
	for isRunning := true; isRunning; {
		select {
		case err := <-ended:
			errs = append(errs, err)
			isRunning = false
		case <-time.After(2 * time.Second):
		}
		replicas, replicasErr := f.replicas()
		restarts, restartsErr := f.restarts()
		errs = append(errs, replicasErr, restartsErr)
		most.replicas = max(most.replicas, replicas)
		most.restarts = max(most.restarts, restarts)
	}
	return most, errors.Join(errs...)
}

// photosOfMixedSizes returns records for the route /decode of the function echo.
func photosOfMixedSizes(n int) string {
	random, sizes := rand.New(rand.NewPCG(1, 1)), []int{1, 2, 2, 4, 8, 48}
	var records strings.Builder
	for range n {
		fmt.Fprintln(&records, sizes[random.IntN(len(sizes))], 100+random.IntN(300))
	}
	return records.String()
}
