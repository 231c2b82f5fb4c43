package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// Connections through weir count as direct ones do, and weir makes none that an application would notice.
func TestConnectionsThroughWeir(t *testing.T) {
	r := serviceRelease(t)
	if err := (&node{dir: r.c.dir}).image("debian/postgres:"+imageTag, postgresImage(t)...); err != nil {
		t.Fatal(err)
	}
	r.volume(t, "data-quiet-0")
	postgres := ordinaryProgram{manifest: "postgres", kind: "statefulset", port: "5432", call: postgresClient(t)}
	together(t, map[string]func(*testing.T){
		"websockets": func(t *testing.T) { testIdleWebSockets(t, plainEcho.start(t, r, "room")) },
		"database":   func(t *testing.T) { testQuietDatabase(t, postgres.start(t, r, "quiet")) },
		"worker":     func(t *testing.T) { testWorkerIsStarted(t, r) },
	})
}

// Idle WebSockets that were opened at zero need one replica, and none after the idle time.
func testIdleWebSockets(t *testing.T, a *app) {
	a.inject(t, "--zero-after=6s")
	a.annotate(t, "weir/max=20")
	a.waitUntilZero(t)
	addresses := []string{a.service, strings.TrimPrefix(a.r.service(t, "weir"), "http://")}
	var all sync.WaitGroup
	for i := range 120 {
		all.Go(func() {
			conn, err := net.DialTimeout("tcp", addresses[i%2], waitTimeout)
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { conn.Close() })
			_ = conn.SetDeadline(time.Now().Add(waitTimeout))
			fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: example.com\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", a.path())
			if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || response.StatusCode != http.StatusSwitchingProtocols {
				t.Errorf("%v, %v", response, err)
			}
		})
	}
	all.Wait()
	eventually(t, "zero replicas while the WebSockets are open", func() error {
		n, err := a.replicas()
		if n > 1 {
			t.Fatalf("%d replicas", n)
		}
		if err == nil && n != 0 {
			err = errors.New("one replica")
		}
		return err
	})
}

// TCP health checks do not wake a database. A query does, is not cut, and is weir's only connection to it.
func testQuietDatabase(t *testing.T, a *app) {
	const zeroAfter = 4 * time.Second
	a.k(t, "patch", "service", a.name, "--type=json", "-p", `[{"op": "add", "path": "/spec/ports/0/appProtocol", "value": "postgresql"}]`)
	if err := expectOutput(t.Context(), "ALTER SYSTEM", postgresDir(t)+"/bin/psql", "-XAtc", "alter system set log_connections = on",
		"postgres://postgres@"+a.direct(a.onlyPod(t))); err != nil {
		t.Fatal(err)
	}
	a.inject(t, "--zero-after="+zeroAfter.String())
	a.annotate(t, "weir/busy-while-connected=false")
	a.waitUntilZero(t)

	for i := range 20 {
		conn, err := net.DialTimeout("tcp", a.service, waitTimeout)
		if err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			_ = conn.(*net.TCPConn).SetLinger(0) // a reset
		}
		conn.Close()
		time.Sleep(100 * time.Millisecond)
	}
	if n, err := a.replicas(); n != 0 || err != nil {
		t.Errorf("%d replicas after health checks; %v", n, err)
	}

	// The sidecar must have learned the probes before the query is all that keeps the pod.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- a.program.call(ctx, a.service, time.Hour) }()
	p := a.onlyPod(t)
	eventually(t, "only the query keeps the pod", func() error {
		s, err := a.r.instances(t, 2)[0].scaling(a.name)
		if err == nil && !strings.HasPrefix(s.KeptAwake, "Connections through weir wait") {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
	select {
	case err := <-ended:
		t.Fatal(err)
	case <-time.After(25*time.Second + zeroAfter): // five periods of its probe
	}
	a.expectStays(t, p, "during a query")
	log, connections := a.k(t, "logs", p.Metadata.Name, "-c", "postgres"), 0
	for _, w := range a.r.instances(t, 2) {
		connections += strings.Count(log, "connection received: host="+w.ip+" ")
	}
	if connections != 1 {
		t.Errorf("%d connections of weir:\n%s", connections, log)
	}
}

// A ready pod without a port is not starting.
func testWorkerIsStarted(t *testing.T, r *release) {
	r.manifest(t, `{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "jobs"}, "spec": {"selector": {"matchLabels": {"app": "jobs"}},
		"template": {"metadata": {"labels": {"app": "jobs"}}, "spec": {"containers": [
			{"name": "worker", "image": "weir/echo-plain:e2e", "env": [{"name": "LISTEN", "value": "127.0.0.1:3000"}]}]}}}}`)
	a := &app{function: &function{r: r, name: "jobs"}}
	a.waitForRollout(t)
	a.inject(t, "--zero-after=1h")
	a.waitForReplicas(t, 1)
}
