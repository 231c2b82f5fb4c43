package jetstream

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// smallCluster returns a function that starts a server. Servers 0 and 1 form a cluster, which server 2 can join.
func smallCluster(t *testing.T, config string) func(i int) *natstest.Server {
	var addrs []string
	for range 3 {
		addrs = append(addrs, programtest.FreeAddr(t))
	}
	return func(i int) *natstest.Server {
		return startNATS(t, fmt.Sprintf("cluster { name: c, listen: %s, routes: [nats://%s] }\n%s", addrs[i], strings.Join(addrs[:2], ", nats://"), config))
	}
}

func waitReplicas(t *testing.T, s *Store, want int) {
	t.Helper()
	for name := range s.known {
		waitFor(t, fmt.Sprintf("%s has %d replicas", name, want), func() bool {
			stream, err := s.js.Stream(t.Context(), name)
			return err == nil && stream.CachedInfo().Config.Replicas == want && hasQuorum(stream.CachedInfo())
		})
	}
}

//test:slow
func TestReplicasWithoutSetting(t *testing.T) {
	t.Parallel()
	t.Run("a server is down", func(t *testing.T) {
		t.Parallel()
		url, servers := startCluster(t)
		openAt(t, Config{URL: url, Name: "other"}).Close() // a new cluster needs all of its servers
		servers[0].Kill()
		s := openAt(t, Config{URL: url})
		put(t, s, lane, "x")
		servers[0].Start()
		waitReplicas(t, s, 3)
	})
	t.Run("two servers, and later a third", func(t *testing.T) {
		t.Parallel()
		start := smallCluster(t, "")
		start(1)
		s := openAt(t, Config{URL: start(0).URL})
		waitReplicas(t, s, 2)
		seq := put(t, s, lane, "early")
		start(2)
		waitReplicas(t, s, 3)
		waitReplicas(t, openAt(t, Config{URL: s.cfg.URL}), 3)
		if _, err := s.Get(t.Context(), seq); err != nil {
			t.Error(err)
		}
	})
	t.Run("the third server is a moment late", func(t *testing.T) {
		t.Parallel()
		start := smallCluster(t, "")
		start(1)
		url := start(0).URL
		openAt(t, Config{URL: url, Name: "other", Replicas: 1}).Close() // the cluster has a leader
		began, opened := time.Now(), make(chan *Store)
		go func() { defer close(opened); opened <- openAt(t, Config{URL: url}) }()
		time.Sleep(peersWaitTimeout / 5)
		start(2)
		if s := <-opened; s != nil && s.calls.queue.CachedInfo().Config.Replicas < 3 && time.Since(began) < peersWaitTimeout {
			t.Errorf("the queue has %d replicas after %v", s.calls.queue.CachedInfo().Config.Replicas, time.Since(began))
		}
	})
	t.Run("the account has no space for copies of all streams", func(t *testing.T) {
		t.Parallel()
		start := smallCluster(t, "accounts { A { jetstream { max_file: 8500MB }, users: [{user: a, password: a}] } }")
		start(1)
		put(t, openAt(t, Config{URL: start(0).URL, User: "a", Password: "a"}), lane, "x")
	})
}

// The cluster creates the stream again by itself, and uses its numbers again.
//
//test:slow
func TestLossOfOnlyCopyIsNoticed(t *testing.T) {
	t.Parallel()
	url, servers := startCluster(t)
	openAt(t, Config{URL: url, Replicas: 1}).Close()
	s, log := openLogged(t, Config{URL: url})
	if !strings.Contains(log.String(), "WEIR_NATS_REPLICAS") {
		t.Error("no warning about the single copy")
	}
	put(t, s, lane, "old")
	running := fetch(t, s, lane, 1)
	var leader string
	waitFor(t, "the queue is marked as used", func() bool {
		info, err := s.calls.queue.Info(t.Context())
		if err != nil {
			return false
		}
		leader = info.Cluster.Leader
		return !s.markStreamUsed(t.Context(), info)
	})
	s.stop() // only Put can notice the loss
	s.running.Wait()
	for _, server := range servers {
		if strings.HasSuffix(server.URL, ":"+leader[1:]) {
			server.Kill()
			if err := os.RemoveAll(filepath.Join(server.Dir, "jetstream")); err != nil {
				t.Fatal(err)
			}
			server.Start()
		}
	}
	if got := openAt(t, Config{URL: url}).Health().Losses["queue"]; got != 1 {
		t.Errorf("a new instance counts %d losses, want 1", got)
	}
	seq := put(t, s, lane, "new")
	if got := s.Health().Losses["queue"]; got != 1 || !strings.Contains(log.String(), "stream=weir-queue lost=") {
		t.Errorf("got %d losses, want 1, also in the log", got)
	}
	ack(t, running...)
	if _, err := s.Get(t.Context(), seq); err != nil {
		t.Errorf("the new item after the end of the old one: %v", err)
	}
}
