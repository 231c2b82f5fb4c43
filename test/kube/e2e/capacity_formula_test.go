package e2e

import (
	"fmt"
	"testing"
)

// The example of OpenFaaS's article on back pressure: 500 calls of one second
// to a function whose pods accept five at once and that is scaled to four per
// pod. No request is rejected, and every change of replicas follows the
// formula.
func TestCapacityFollowsTheFormula(t *testing.T) {
	c := requireNode(t)
	const (
		target  = 4
		highest = 20
		// 50 concurrent calls need ceil(50 / (4 × 0.9)) = 14 replicas, 100 concurrent
		// calls more than the maximum.
		moderate, wanted = 50, 14
		excessive        = 100
		calls            = 500
	)
	r := restrictedRelease(t)
	f := r.deploy(t, functionSpec{
		Name: r.unused("pause"), Replicas: 1, Env: map[string]string{"max_inflight": "5"}, Memory: "64Mi", Grace: 60,
		Labels: map[string]string{"faas_function": "pause",
			"com.openfaas.scale.type": "capacity", "com.openfaas.scale.target": fmt.Sprint(target),
			"com.openfaas.scale.min": "1", "com.openfaas.scale.max": fmt.Sprint(highest)},
	})
	f.waitForReplicas(t, 1)
	mark := c.auditPosition(t)
	for _, clients := range []int{moderate, excessive} {
		res := startLoad(t, load{URLs: urls(r.instances(t, 2)), Clients: clients, N: calls,
			Next: func(int64) request { return request{Path: f.path() + "?ms=1000"} }}).wait()
		what := fmt.Sprintf("%d calls of 1 s, %d at once, max_inflight 5, target 4", calls, clients)
		res.expectNoFailures(t, what)
		if res.OK != calls {
			t.Errorf("%s: %d succeeded", what, res.OK)
		}
		n, err := f.replicas()
		if err != nil {
			t.Fatal(err)
		}
		measured.add(what, fmt.Sprintf("all 200 in %s by %d pods; %d replicas requested; median %s, last %s",
			ms(res.End.Sub(res.Begin)), len(res.Pods), n, ms(quantile(res.Took, .5)), ms(quantile(res.Took, 1))), "no 4xx, no 5xx")
		if clients == excessive && n != highest {
			t.Errorf("%s: %d replicas requested, want the maximum of %d", what, n, highest)
		}
		// Waiting and running requests are measured at slightly different times,
		// which can add one replica. If pods start slowly, the mean of six seconds
		// has not reached 50 when the calls end.
		if clients == moderate && (n < wanted-2 || n > wanted+1) {
			t.Errorf("%s: %d replicas requested, want %d", what, n, wanted)
		}
	}
	scaledUp := f.recordedWrites(t, mark, 1)
	if len(scaledUp) == 0 {
		t.Fatal("the replicas were never changed")
	}
	check := func(changes []scalingRecord) {
		for _, e := range changes {
			t.Log(e)
			n := e.numbers(t)
			if n.min != 1 || n.max != highest || n.target != target*.9 {
				t.Errorf("%v: settings differ from the labels", e)
			}
			if err := e.checkFormula(n); err != nil {
				t.Error(err)
			}
		}
	}
	check(scaledUp)
	// The rest waits for the end of panic mode and for the mean of a minute.
	eventually(t, "one replica again", func() error {
		n, err := f.replicas()
		if err == nil && n != 1 {
			err = fmt.Errorf("%d replicas", n)
		}
		return err
	})
	all := f.recordedWrites(t, mark, 1)
	check(all[min(len(scaledUp), len(all)):])
	scalingDown := false
	for _, e := range all {
		scalingDown = scalingDown || e.To < e.From
		if scalingDown && e.To > e.From {
			t.Errorf("%v: replicas added without load: %v", e, all)
		}
	}
}
