package e2e

import (
	"net"
	"sync"
	"testing"
	"time"
)

// The sidecar sees work that a setting or a probe would otherwise have to reveal.
func TestRunningWorkIsSeen(t *testing.T) {
	c := requireNode(t)
	c.importPrograms(t)
	r := serviceRelease(t)
	r.volume(t, "data-queried-0")
	postgres := ordinaryProgram{manifest: "postgres", kind: "statefulset", port: "5432", call: postgresClient(t)}
	together(t, map[string]func(*testing.T){
		"short-query":      func(t *testing.T) { testShortQuery(t, postgres.start(t, r, "queried")) },
		"no-probe":         func(t *testing.T) { testNoReadinessProbe(t, plainEcho.start(t, r, "unprobed")) },
		"idle-connections": func(t *testing.T) { testIdleConnectionsAddNoReplicas(t, plainEcho.start(t, r, "pooled")) },
	})
}

func testShortQuery(t *testing.T, a *app) {
	// An exec probe would keep the pod until the sidecar has learned it.
	a.k(t, "patch", a.resource(), a.name, "--type=json", "-p", `[{"op": "remove", "path": "/spec/template/spec/containers/0/livenessProbe"},
		{"op": "replace", "path": "/spec/template/spec/containers/0/readinessProbe", "value": {"tcpSocket": {"port": 5432}, "periodSeconds": 1}}]`)
	a.waitForRollout(t)
	a.inject(t, "--zero-after=1h")
	a.annotate(t, "weir/busy-while-connected=false")
	p := a.onlyPod(t)
	eventually(t, "the database has started", func() error { return a.call(t, a.direct(p), 0) })
	a.annotate(t, "weir/zero-after=6s")
	// Without TLS and with these names, all segments of the client are as small as HTTP/2's control frames.
	if err := expectOutput(t.Context(), "", postgresDir(t)+"/bin/psql", "-XAtc", "select pg_sleep(25)", "postgres://postgres@"+a.direct(p)+"?application_name=a"); err != nil {
		t.Error(err)
	}
	a.expectStays(t, p, "during a query")
	a.expectIdle(t, "after the query")
}

func testNoReadinessProbe(t *testing.T, a *app) {
	a.k(t, "patch", a.resource(), a.name, "--type=json", "-p", `[{"op": "remove", "path": "/spec/template/spec/containers/0/readinessProbe"},
		{"op": "add", "path": "/spec/template/spec/containers/0/env", "value": [{"name": "listen_after", "value": "12s"}]}]`)
	a.waitForRollout(t)
	a.inject(t, "--zero-after=3s")
	a.waitUntilZero(t)
	a.annotate(t, "weir/zero-after=1h")
	// A call that waits must not hold back the next one.
	var calls sync.WaitGroup
	for range 36 {
		calls.Go(func() {
			if err := a.call(t, a.service, 0); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(500 * time.Millisecond)
	}
	calls.Wait()
	a.onlyPod(t)
}

func testIdleConnectionsAddNoReplicas(t *testing.T, a *app) {
	a.inject(t, "--zero-after=1h", "--busy-while-connected")
	a.annotate(t, "weir/target=2", "weir/max=3")
	p, mark := a.onlyPod(t), a.r.c.auditPosition(t)
	var open []net.Conn
	for range 30 {
		conn, err := net.Dial("tcp", a.direct(p))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		open = append(open, conn)
	}
	a.annotate(t, "weir/zero-after=6s")
	time.Sleep(20 * time.Second)
	if writes := a.replicaWrites(t, mark, 1); len(writes) > 0 {
		t.Errorf("with idle connections, the replicas were changed: %v", writes)
	}
	for _, conn := range open {
		conn.Close()
	}
	a.expectIdle(t, "after its connections were closed")
}
