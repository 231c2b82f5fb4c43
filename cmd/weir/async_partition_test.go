package main_test

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestLedgerSurvivesWipeAndPartition: with weir's default settings, no accepted call is lost when the leader of
// the queue loses its disk, and when weir's server is cut off from the other two.
//
//test:idle
func TestLedgerSurvivesWipeAndPartition(t *testing.T) {
	t.Parallel()
	nats := newDivisibleCluster(t)
	nats.waitForEachOther() // NATS can forget a replica that is added later
	c := newCrashTest(t)
	p, _ := c.start(c.remoteStack(), "WEIR_NATS_URL="+nats.urls())
	nats.waitReplicated()
	c.send()
	for range programtest.Rounds(0, 1, 10) {
		c.waitAccepted(40)
		leader := nats.waitReplicated()["weir-queue"].Leader
		nats.wipe(slices.IndexFunc(nats.servers, func(s *natsServer) bool { return s.Name == leader }))
		c.waitAccepted(20)
		leader = nats.waitReplicated()["weir-queue"].Leader

		used := nats.waitForWeir(-1)
		heal, start := nats.cutOff(used), time.Now()
		nats.waitForWeir(used)
		t.Logf("weir has left %s after %v; the leader was %s", nats.servers[used].Name, time.Since(start), leader)
		c.waitAccepted(20)
		heal()
		nats.waitReplicated() // until then, an old leader may respond to reads
	}
	c.finish()
	if strings.Contains(p.Log.String(), "NATS has lost") {
		t.Error("weir reports a loss")
	}
}

// divisibleCluster is a natsCluster whose servers reach each other only through proxies.
type divisibleCluster struct {
	natsCluster
	dirs [3]string
	// cables are locked while their server is cut off.
	cables [3]sync.Mutex
}

func newDivisibleCluster(t testing.TB) *divisibleCluster {
	c := &divisibleCluster{natsCluster: natsCluster{t: t}}
	addrs := []string{programtest.FreeAddr(t), programtest.FreeAddr(t), programtest.FreeAddr(t)}
	deadEnd := c.serve(func(net.Conn) {}) // the servers would use an advertised address directly
	for from, addr := range addrs {
		var routes []string
		for to := range addrs {
			if to != from {
				routes = append(routes, "nats://"+c.serve(func(conn net.Conn) { c.forward(conn, addrs[to], from, to) }))
			}
		}
		c.dirs[from] = t.TempDir()
		c.servers = append(c.servers, newNatsIn(t, c.dirs[from], fmt.Sprintf("n%d", from+1),
			fmt.Sprintf("cluster { name: three, listen: %q, advertise: %q, routes: [%s] }", addr, deadEnd, strings.Join(routes, ", "))))
	}
	return c
}

// waitForEachOther waits until the leader of the cluster can put a stream on all servers.
func (c *divisibleCluster) waitForEachOther() {
	c.t.Helper()
	programtest.Eventually(c.t, "the leader knows both other servers", func() bool {
		return slices.ContainsFunc(c.servers, func(s *natsServer) bool {
			var state struct {
				Meta raftGroup `json:"meta_cluster"`
			}
			_ = json.Unmarshal(s.report("/jsz"), &state)
			return state.Meta.Leader == s.Name && state.Meta.complete()
		})
	})
}

// serve returns an address whose connections go to handle.
func (c *divisibleCluster) serve(handle func(net.Conn)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { handle(conn); conn.Close() }()
		}
	}()
	return l.Addr().String()
}

// forward connects two servers. While one is cut off, the connection is silent, but stays open.
func (c *divisibleCluster) forward(conn net.Conn, addr string, a, b int) {
	peer, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	pass := func(to, from net.Conn) {
		defer to.Close()
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			c.waitConnected(a)
			c.waitConnected(b)
			if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
				return
			}
		}
	}
	go pass(peer, conn)
	pass(conn, peer)
}

func (c *divisibleCluster) waitConnected(i int) {
	c.cables[i].Lock()
	defer c.cables[i].Unlock()
}

func (c *divisibleCluster) cutOff(i int) (heal func()) {
	c.cables[i].Lock()
	heal = sync.OnceFunc(c.cables[i].Unlock)
	c.t.Cleanup(heal)
	return heal
}

// wipe kills a server, and starts it with an empty disk.
func (c *divisibleCluster) wipe(i int) {
	c.servers[i].Kill()
	if err := os.RemoveAll(c.dirs[i]); err != nil {
		c.t.Fatal(err)
	}
	c.servers[i].Start()
}

// waitForWeir returns the server that weir uses, as soon as that is another one than not.
func (c *divisibleCluster) waitForWeir(not int) (used int) {
	c.t.Helper()
	programtest.Eventually(c.t, "weir uses a server that has peers", func() bool {
		used = slices.IndexFunc(c.servers, func(s *natsServer) bool {
			return strings.Contains(string(s.report("/connz")), `"weir `)
		})
		return used >= 0 && used != not
	})
	return used
}
