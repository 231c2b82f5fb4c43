package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// While the API server is down, running functions continue to serve. Requests to a function
// at zero wait, and it is woken when the API server is available again.
func TestAPIServerDownUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	atZero := r.deploy(t, scaleToZero("at-zero", nil))
	atZero.waitUntilZero(t)
	instances := urls(r.instances(t, 2))
	f, l, mark := underLoad(t, r, neverIdle("warm", pods), instances...)
	for range shortOrLong(1, 3) {
		zeroMark := r.c.auditPosition(t)
		restart := r.c.killProgram(t, "apiserver")
		begin := time.Now()
		woken := startLoad(t, load{URLs: instances, Clients: 20, N: 20, Next: steadyRequest(atZero.path())})
		l.waitForMore(t, 100) // requests are served while it is down
		served := time.Since(begin)
		restart(6 * time.Second)
		available := time.Now()
		res := woken.wait()
		res.expectNoFailures(t, "calls of a function at zero while the API server was down")
		written := atZero.wakeTime(t, zeroMark)
		var created time.Time
		if pods, err := atZero.pods(); err == nil && len(pods) == 1 {
			created = pods[0].Metadata.CreationTimestamp
		}
		measured.add("API server killed, started after 6 s: time for 100 calls of a running function meanwhile; API server available; function at zero: Scale write, pod created (whole s), all calls done",
			fmt.Sprintf("%s; after %s; %s, %s, %s", ms(served), ms(available.Sub(begin)), ms(written.Sub(begin)), ms(created.Sub(begin)), ms(res.End.Sub(begin))), "all 200, 1 write from 0")
		atZero.scale(t, 0)
		atZero.waitUntilZero(t)
	}
	leader, _ := r.leaderAndFollower(t)
	eventually(t, "the leader makes decisions again", func() error {
		s, err := leader.scaling(f.name)
		if err == nil && (!s.Leading || s.Reason == "") {
			err = errors.New("not leading")
		}
		return err
	})
	l.waitForMore(t, 100)
	res := l.stop()
	res.expectNoFailures(t, "API server restart")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	measured.add("API server killed under load", res.counts(failureSummary{}), "0 lost")
}

// killProgram kills a program of the node, which stays down until restart is called or the test
// ends. restart keeps it down for a further time, and returns when it responds again.
func (c *cluster) killProgram(t *testing.T, name string) (restart func(after time.Duration)) {
	t.Helper()
	c.fault(t, name+"-kill")
	down := true
	restart = func(after time.Duration) {
		if down {
			down = false
			c.fault(t, "-down", after.String(), name+"-restart")
		}
	}
	t.Cleanup(func() { restart(0) })
	return restart
}

// wakeTime is the time of weir's write that woke a function which was at zero
// at the audit position mark. There must be exactly one.
func (f *function) wakeTime(t *testing.T, mark int64) (at time.Time) {
	t.Helper()
	n := 0
	for _, w := range f.expectRecordedWrites(t, mark, 0, 0, 20) {
		t.Log(w)
		if w.Done && w.Old == 0 && w.New > 0 {
			n, at = n+1, w.RequestReceivedTimestamp
		}
	}
	if n != 1 {
		t.Errorf("%d writes from zero, want 1", n)
	}
	return at
}

// Programs of the node are killed: running pods are not affected, and wake-ups
// wait until the programs are back.
func TestNodeProgramsKilledUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	atZero := r.deploy(t, scaleToZero("at-zero", nil))
	atZero.waitUntilZero(t)
	instances := urls(r.instances(t, 2))
	f, l, mark := underLoad(t, r, neverIdle("running", pods), instances...)
	for _, name := range shortOrLong([]string{"kubelet", "containerd"}, []string{"kubelet", "containerd", "controller-manager", "scheduler", "proxy"}) {
		zeroMark := r.c.auditPosition(t)
		restart := r.c.killProgram(t, name)
		waiting := startLoad(t, load{URLs: instances, Clients: 10, N: 10, Next: steadyRequest(atZero.path())})
		eventually(t, "weir wakes the function while "+name+" is down", func() error {
			n, err := atZero.replicas()
			if err == nil && n == 0 {
				err = errors.New("no replicas")
			}
			return err
		})
		restart(3 * time.Second)
		woken := waiting.wait()
		woken.expectNoFailures(t, "calls of a function at zero while "+name+" was down")
		atZero.wakeTime(t, zeroMark)
		measured.add(name+" down for 3 s: calls of a function at zero waited at most", ms(quantile(woken.Took, 1)), "all 200, 1 write from 0")
		atZero.scale(t, 0)
		atZero.waitUntilZero(t)
		l.waitForMore(t, 100)
	}
	res := l.stop()
	res.expectNoFailures(t, "restarts of the node's programs")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	if n, err := f.restarts(); err != nil || n != 0 {
		t.Errorf("%d restarts of the function, %v", n, err)
	}
	measured.add("kubelet and containerd killed under load", res.counts(failureSummary{}), "0 lost")
}
