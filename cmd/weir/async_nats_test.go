package main_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// natsServer is a nats-server with JetStream.
type natsServer struct {
	*natstest.Server
	t testing.TB
}

// newNats starts a server. config contains additional lines for its configuration.
func newNats(t testing.TB, name, config string) *natsServer {
	t.Helper()
	return newNatsIn(t, t.TempDir(), name, config)
}

// newNatsIn is newNats with a directory for the streams.
func newNatsIn(t testing.TB, dir, name, config string) *natsServer {
	t.Helper()
	return &natsServer{natstest.New(t, natstest.Options{Name: name, Dir: dir, Config: config}), t}
}

// TestNatsUnavailable: calls get 503 while the server of WEIR_NATS_URL is down, and are
// accepted as soon as it runs.
//
//test:slow
func TestNatsUnavailable(t *testing.T) {
	t.Parallel()
	nats := newNats(t, "single", "")
	nats.Kill()
	requests := newRequestLog(t)
	p := startLocal(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, fastRetries), "WEIR_NATS_URL="+nats.URL)
	expectRejected := func() {
		t.Helper()
		id, r, err := p.submit(http.MethodPost, "echo", "x")
		if err != nil || id != "" {
			t.Fatalf("%v, accepted as %q", err, id)
		}
		r.check(t, http.StatusServiceUnavailable)
		if r.Header.Get("Retry-After") == "" {
			t.Errorf("%v without Retry-After", r.Header)
		}
	}
	expectRejected()
	nats.Start()
	ids := []string{p.waitAccepted("echo?n=1", "x")}
	nats.Kill()
	expectRejected()
	nats.Start()
	ids = append(ids, p.waitAccepted("echo?n=2", "x"))
	p.checkProcessed(requests, ids)
}

// natsCluster has three servers.
type natsCluster struct {
	t       testing.TB
	servers []*natsServer
}

func newNatsCluster(t testing.TB) *natsCluster {
	t.Helper()
	var routes, addrs []string
	for range 3 {
		addr := programtest.FreeAddr(t)
		addrs, routes = append(addrs, addr), append(routes, "nats://"+addr)
	}
	c := &natsCluster{t: t}
	for i, addr := range addrs {
		c.servers = append(c.servers, newNats(t, fmt.Sprintf("n%d", i+1),
			fmt.Sprintf("cluster { name: three, listen: %q, routes: [%s] }", addr, strings.Join(routes, ", "))))
	}
	return c
}

func (c *natsCluster) urls() string {
	var all []string
	for _, s := range c.servers {
		all = append(all, s.URL)
	}
	return strings.Join(all, ",")
}

// raftGroup is the state of a stream.
type raftGroup struct {
	Leader   string
	Replicas []struct {
		Name             string
		Current, Offline bool
	}
}

// complete reports whether the group has a leader and two current replicas.
func (g raftGroup) complete() bool {
	ok := g.Leader != "" && len(g.Replicas) == 2
	for _, r := range g.Replicas {
		ok = ok && r.Current && !r.Offline
	}
	return ok
}

// streams returns the state of all streams that the servers report.
func (c *natsCluster) streams() map[string]raftGroup {
	all := map[string]raftGroup{}
	for _, s := range c.servers {
		if s.Exited() {
			continue
		}
		var state struct {
			Accounts []struct {
				Streams []struct {
					Name    string     `json:"name"`
					Cluster *raftGroup `json:"cluster"`
				} `json:"stream_detail"`
			} `json:"account_details"`
		}
		if json.Unmarshal(s.report("/jsz?streams=true"), &state) != nil {
			continue
		}
		for _, account := range state.Accounts {
			for _, stream := range account.Streams {
				// Only the leader knows the state of the replicas.
				if g := stream.Cluster; g != nil && (g.Leader == s.Name || all[stream.Name].Leader == "") {
					all[stream.Name] = *g
				}
			}
		}
	}
	return all
}

// waitReplicated waits until every stream is complete on all servers.
func (c *natsCluster) waitReplicated() map[string]raftGroup {
	c.t.Helper()
	var all map[string]raftGroup
	programtest.WaitFor(c.t, "every stream is complete on all servers", func() error {
		all = c.streams()
		for _, g := range all {
			if !g.complete() || len(all) < 3 {
				return fmt.Errorf("got %+v", all)
			}
		}
		if len(all) == 0 {
			return errors.New("no streams")
		}
		// The leader can call a replica current that is still copying the messages. If the leader
		// is lost then, the stream has no quorum. Only the replica's own health check tells.
		for _, s := range c.servers {
			if health := s.report("/healthz"); !bytes.Contains(health, []byte(`"status":"ok"`)) {
				return fmt.Errorf("%s reports %s", s.Name, health)
			}
		}
		return nil
	})
	return all
}

// report returns a page of the server's monitoring, or nil.
func (s *natsServer) report(path string) []byte {
	response, err := client.Get(s.Monitor + path)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return text
}

// logState logs the server's streams and consumers.
func (s *natsServer) logState() {
	if !s.Exited() {
		s.t.Logf("%s: %s", s.Name, s.report("/jsz?streams=true&consumers=true"))
	}
}

// remoteStack returns functions with a URL. They run in a fwatchdog that the test starts, so
// that several instances of weir can use them.
func (c *crashTest) remoteStack() string {
	c.t.Helper()
	port := programtest.FreePort(c.t)
	w := programtest.StartWatchdog(c.t, "mode=http", "fprocess="+programtest.Build(c.t, "testdata/children/requestlog"), "REQUEST_LOG="+string(c.requestLog),
		fmt.Sprintf("PORT=%d", port), fmt.Sprintf("upstream_url=http://127.0.0.1:%d", port), "max_inflight=20", "exec_timeout=10m", "write_timeout=10m", "read_timeout=10m")
	w.Ready()
	var b strings.Builder
	b.WriteString("functions:\n")
	for name, attempts := range map[string]string{"reliable": "20", "failing": "2"} {
		fmt.Fprintf(&b, "  %s:\n    url: %s\n    annotations:\n      %s\n      com.openfaas.retry.attempts: %q\n", name, w.URL, strings.Join(fastRetries[:2], "\n      "), attempts)
	}
	return b.String()
}

// TestKilledClusterMembers: two instances of weir use one cluster of three NATS servers.
// The test kills one after the other: the leader of the stream of calls, another server,
// and an instance of weir.
//
//test:idle
func TestKilledClusterMembers(t *testing.T) {
	t.Parallel()
	rounds := crashRounds(t)
	nats := newNatsCluster(t)
	c := newCrashTest(t)
	stack := c.remoteStack()
	settings := []string{"WEIR_NATS_URL=" + nats.urls(), "WEIR_NATS_REPLICAS=3", "WEIR_ASYNC_MAX_STORE=1Gi"}
	c.start(stack, settings...)
	second, crash := c.start(stack, settings...)
	defer func() { // before the cleanups stop the servers
		if t.Failed() {
			for _, s := range nats.servers {
				s.logState()
			}
		}
	}()
	queue := ""
	for name := range nats.waitReplicated() {
		if strings.HasSuffix(name, "-queue") {
			queue = name
		}
	}
	c.send()
	for i := range rounds {
		c.waitAccepted(20)
		leader := nats.waitReplicated()[queue].Leader
		if leader == "" {
			t.Fatalf("no leader of stream %q", queue)
		}
		if i%3 == 2 {
			c.killWeir(second, crash, crashSteps()[i/3%len(crashSteps())])
			continue
		}
		victim := nats.servers[slices.IndexFunc(nats.servers, func(s *natsServer) bool { return (s.Name == leader) == (i%3 == 0) })]
		t.Logf("killing %s; the leader is %s", victim.Name, leader)
		victim.Signal(syscall.SIGKILL)
		victim.Wait()
		c.waitAccepted(20)
		victim.Start()
	}
	c.waitAccepted(20)
	for i, p := range c.instances {
		programtest.Eventually(t, fmt.Sprintf("weir %d delivers calls", i+1), func() bool {
			return p.metric(`weir_async_deliveries_total{function_name="reliable.default"}`) > 0
		})
	}
	c.finish()
	t.Logf("the first instance has replaced %d consumers that had forgotten items", strings.Count(c.instances[0].Log.String(), "creating its consumer again"))
}
