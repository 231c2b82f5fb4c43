package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// idleFunction scales to zero 3 s after its last request, unless requests are
// running or there is no leader.
func idleFunction(name string) functionSpec {
	return functionSpec{Name: name, Replicas: 1, Annotations: map[string]string{"weir/function": "true", "weir/zero": "true", "weir/zero-after": "3s"}}
}

// call sends a request that runs for ms milliseconds. The channel receives its
// error, or nil.
func (f *function) call(url string, ms int) <-chan error {
	done := make(chan error, 1)
	go func() {
		resp, err := http.Get(fmt.Sprintf("%s%s?ms=%d", url, f.path(), ms))
		if err == nil {
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
		}
		done <- err
	}()
	return done
}

// The leader is killed, and its container is restarted or its pod is deleted. The other
// instance continues to serve, there is a leader again within 15 s, and no busy function
// loses replicas.
func TestLeaderKilledUnderLoad(t *testing.T) {
	for _, deleted := range shortOrLong([]bool{true, false}, []bool{true, false, true, false, true, false}) {
		t.Run(map[bool]string{true: "deleted", false: "restarted"}[deleted], func(t *testing.T) { testLeaderKilled(t, deleted) })
	}
}

func testLeaderKilled(t *testing.T, deleted bool) {
	r := faultRelease(t)
	const pods = 2
	leader, follower := r.leaderAndFollower(t)
	idle := r.deploy(t, idleFunction("idle"))
	idle.waitForReplicas(t, 1)
	openFor := 6 * time.Second
	if deleted { // it must still run when there is a new leader
		openFor = 15 * time.Second
	}
	openUntil := time.Now().Add(openFor)
	open := idle.call(follower.url, int(openFor.Milliseconds()))
	// Three of four clients use the follower, and none of their requests may fail. The
	// others use the weir that is killed, or the Service.
	mayFail := leader.url
	if deleted {
		mayFail = r.service(t, "weir")
	}
	f, l, mark := underLoad(t, r, neverIdle("steady", pods), follower.url, follower.url, follower.url, mayFail)

	k := r.c.podKill(t, r.namespace, leader.name)
	if deleted {
		r.c.k(t, "-n", r.namespace, "delete", "pod", leader.name, "--force", "--grace-period=0", "--wait=false")
	}
	var took time.Duration
	eventually(t, "there is a leader again", func() error {
		name, err := r.leader()
		if err == nil && deleted && name == leader.name {
			return fmt.Errorf("%s still holds the Lease", name)
		}
		for _, w := range []instance{follower, leader} {
			if err != nil || w.name != name {
				continue
			}
			var s scaling
			if s, err = w.scaling(f.name); err == nil && (!s.Leading || s.Reason == "") {
				err = fmt.Errorf("%s is not the leader: %+v", name, s)
			}
		}
		took = time.Since(k.from)
		return err
	})
	expectWithin(t, "time until there is a new leader", took, 15*time.Second)
	if err := <-open; err != nil {
		t.Errorf("a long request at the other instance: %v", err)
	}
	idle.waitUntilZero(t) // by the new leader
	for _, w := range idle.expectRecordedWrites(t, mark, 1, 0, 1) {
		if w.New == 0 && w.RequestReceivedTimestamp.Before(openUntil) {
			t.Errorf("scaled to zero while a request was running: %v", w)
		}
	}
	r.instances(t, 2)
	l.waitForMore(t, 100)
	res := l.stop()
	v := res.afterWeirKill(k, func(f failure) bool { return !strings.HasPrefix(f.URL, follower.url) })
	v.check(t, "kill -9 of the leader")
	v.retry(t, f, follower.url)
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	measured.add("kill -9 of the leader, "+t.Name()[strings.LastIndex(t.Name(), "/")+1:],
		fmt.Sprintf("new leader after %s; %s", ms(took), res.counts(v)), "15 s, 0 lost")
}

// All instances of weir are replaced one after another, under load through their Service.
func TestWeirsReplacedUnderLoad(t *testing.T) {
	r := faultRelease(t)
	const pods = 2
	f, l, mark := underLoad(t, r, neverIdle("served", pods), r.service(t, "weir"))
	for i := range shortOrLong(1, 4) {
		slow := f.call(r.service(t, "weir"), 8_000)
		var kept []<-chan error
		for _, w := range r.instances(t, 2) {
			kept = append(kept, f.callOnKeepAlive(w))
		}
		if i%2 == 0 {
			r.helm(t, "upgrade", fmt.Sprintf("podAnnotations.e2e=update-%d", time.Now().Unix()))
		} else {
			r.c.k(t, "-n", r.namespace, "rollout", "restart", "deployment/weir")
			r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/weir", "--timeout", waitTimeout.String())
		}
		if err := <-slow; err != nil {
			t.Errorf("a long request: %v", err)
		}
		for _, done := range kept {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		r.instances(t, 2)
	}
	l.waitForMore(t, 100)
	res := l.stop()
	res.expectNoFailures(t, "helm upgrade")
	f.expectNoScaleDown(t, mark, pods, pods, pods+3)
	measured.add("helm upgrade of both instances of weir under load", res.counts(failureSummary{}), "0 lost")
}

// callOnKeepAlive sends requests on keep-alive connections until the weir is
// deleted. An instance of weir must announce the end of a connection by "Connection: close":
// otherwise a request that is sent at that moment is lost.
func (f *function) callOnKeepAlive(w instance) <-chan error {
	done := make(chan error, 1)
	go func() {
		for {
			conn, err := net.DialTimeout("tcp", strings.TrimPrefix(w.url, "http://"), 5*time.Second)
			if err != nil {
				done <- nil // the weir is deleted
				return
			}
			if err := f.callUntilClosed(conn); err != nil {
				done <- fmt.Errorf("keep-alive connection to %s: %w", w.name, err)
				return
			}
		}
	}()
	return done
}

func (f *function) callUntilClosed(conn net.Conn) error {
	defer conn.Close()
	in := bufio.NewReader(conn)
	for n := 0; ; n++ {
		_ = conn.SetDeadline(time.Now().Add(waitTimeout))
		if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: weir\r\nContent-Length: 5\r\n\r\nhello", f.path()); err != nil && n > 0 {
			return fmt.Errorf("request %d on it: %w", n+1, err)
		}
		resp, err := http.ReadResponse(in, nil)
		if err != nil && n == 0 {
			return nil // only the kernel accepted it
		}
		if err != nil {
			return fmt.Errorf("request %d on it: %w", n+1, err)
		}
		body, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK || string(body) != "hello" {
			return fmt.Errorf("request %d on it: %s, %q, %w", n+1, resp.Status, body, err)
		}
		if resp.Close {
			return nil
		}
		time.Sleep(300 * time.Millisecond)
	}
}

// While a peer is unreachable, its load is unknown, and no replicas are
// removed.
func TestUnreachablePeerPreventsScaleDown(t *testing.T) {
	r := faultRelease(t)
	d := idleFunction("unreachable-peer")
	d.Annotations["weir/zero-after"] = "6s"
	f := r.deploy(t, d)
	f.waitForReplicas(t, 1)
	leader, follower := r.leaderAndFollower(t)
	// The leader must have read all metrics before it can consider a function
	// idle.
	idleTimes := map[float64]bool{} // one for each evaluation
	eventually(t, leader.name+" has evaluated the function", func() error {
		s, err := leader.scaling(f.name)
		if idleTimes[s.IdleSeconds] = true; err == nil && len(idleTimes) < 4 {
			err = fmt.Errorf("%d evaluations", len(idleTimes))
		}
		return err
	})
	mark := r.c.auditPosition(t)
	restore := partition(t, leader.ip, follower.ip, 8082)
	open := f.call(follower.url, 6_000)
	keepsReplicas := func() error {
		if n, err := f.replicas(); err == nil && n != 1 {
			t.Fatalf("%d replicas while a peer is unreachable, want 1", n)
		}
		s, err := leader.scaling(f.name)
		if err == nil && s.Reason != "peers" {
			err = fmt.Errorf("%s: %s", s.Reason, s.Why)
		}
		return err
	}
	eventually(t, leader.name+" keeps the replicas because it cannot read "+follower.name, keepsReplicas)
	if err := <-open; err != nil {
		t.Errorf("a request at the unreachable weir: %v", err)
	}
	eventually(t, "the function is idle, but is not scaled down", keepsReplicas)
	for end := time.Now().Add(shortOrLong(5*time.Second, 30*time.Second)); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if err := keepsReplicas(); err != nil {
			t.Fatalf("the reason has changed: %v", err)
		}
	}
	for _, w := range f.expectRecordedWrites(t, mark, 1, 1, 1) {
		t.Errorf("unexpected write: %v", w)
	}
	restore()
	f.waitUntilZero(t)
	f.expectRecordedWrites(t, mark, 1, 0, 1)
}

// partition drops packets between an address and a port of another address until restore is
// called or the test ends.
func partition(t *testing.T, from, to string, port int) (restore func()) {
	t.Helper()
	const table = "weir_e2e_partition"
	rules := fmt.Sprintf(`table inet %s {
  chain partition {
    type filter hook forward priority -10; policy accept;
    ip saddr %s ip daddr %s tcp dport %d drop
    ip saddr %s ip daddr %s tcp dport %d drop
  }
}`, table, from, to, port, to, from, port)
	cmd := exec.Command("nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("nft: %v: %s", err, out)
	}
	restored := false
	restore = func() {
		if restored {
			return
		}
		restored = true
		if out, err := exec.Command("nft", "delete", "table", "inet", table).CombinedOutput(); err != nil {
			t.Errorf("nft: %v: %s", err, out)
		}
	}
	t.Cleanup(restore)
	return restore
}
