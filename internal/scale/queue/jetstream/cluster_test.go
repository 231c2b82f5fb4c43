package jetstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// In a cluster, the last items can arrive after the end of the request.
func TestItemsAfterEndOfRequest(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	item := func(seq int) *nats.Msg {
		return &nats.Msg{Sub: new(nats.Subscription), Subject: s.subject(lane), Reply: fmt.Sprintf("$JS.ACK.%s.%s.1.%d.%d.1.0", s.queueName(), consumerName(lane), seq, seq)}
	}
	end := func(status, description, rest string) *nats.Msg {
		msg := &nats.Msg{Header: nats.Header{"Status": {status}, "Description": {description}}}
		if rest != "" {
			msg.Header.Set("Nats-Pending-Messages", rest)
		}
		return msg
	}
	for name, c := range map[string]struct {
		messages []*nats.Msg
		items    int
		end      pullStatus
	}{
		"items after a complete batch": {[]*nats.Msg{item(1), end("409", "Batch Completed", "0"), item(2), item(3)}, 3, pullTryLater},
		"items after a timeout":        {[]*nats.Msg{end("408", "Request Timeout", "1"), item(1), item(2)}, 2, pullNoItems},
		"item after MaxBytes":          {[]*nats.Msg{end("409", "Message Size Exceeds MaxBytes", "2"), item(1)}, 1, pullItemTooLarge},
		"no items":                     {[]*nats.Msg{end("408", "Request Timeout", "3")}, 0, pullNoItems},
		"unknown rest":                 {[]*nats.Msg{item(1), end("404", "No Messages", "")}, 1, pullNoItems},
		"invalid rest":                 {[]*nats.Msg{item(1), end("408", "Request Timeout", "-7")}, 1, pullNoItems},
		"missing item":                 {[]*nats.Msg{end("409", "Batch Completed", "0"), item(1)}, 1, pullNoResponse},
	} {
		t.Run(name, func(t *testing.T) {
			messages := make(chan *nats.Msg, len(c.messages))
			for _, msg := range c.messages {
				messages <- msg
			}
			items, end, err := s.calls.receivePulledItems(t.Context(), messages, pullRequest{Batch: 3})
			if err != nil || len(items) != c.items || end != c.end {
				t.Errorf("got %d items, status %d, %v; want %d items, status %d", len(items), end, err, c.items, c.end)
			}
		})
	}
}

//test:slow
func TestClusterDeliversOnce(t *testing.T) {
	t.Parallel()
	var routes, urls []string
	var ports []int
	for range 3 {
		ports = append(ports, programtest.FreePort(t))
		routes = append(routes, fmt.Sprintf("nats://127.0.0.1:%d", ports[len(ports)-1]))
	}
	for _, port := range ports {
		urls = append(urls, startNATS(t, fmt.Sprintf("cluster { name: c, listen: 127.0.0.1:%d, routes: [%s] }", port, strings.Join(routes, ", "))).URL)
	}
	s := openAt(t, Config{URL: strings.Join(urls, ","), Replicas: 3})
	const items = 60
	waitFor(t, "the cluster accepts items", func() bool {
		_, _, err := s.Put(t.Context(), lane, []byte("first"), "")
		return err == nil
	})
	for i := range items {
		put(t, s, lane, fmt.Sprint(i))
	}
	for n := 0; n <= items; {
		all, err := s.Fetch(t.Context(), lane, 1+n%5, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range all {
			if meta, err := d.(*delivery).msg.Metadata(); err != nil || meta.NumDelivered != 1 {
				t.Fatalf("item %q: got %+v, %v, want one delivery", d.Item().Data, meta, err)
			}
		}
		if n += len(all); len(all) == 0 {
			rest := backlog(t, s, lane)
			t.Fatalf("got %d items, want %d; backlog %+v", n, items+1, rest)
		}
		slices.Reverse(all)
		for _, d := range all {
			ack(t, d, d) // the second one is like a retry after a lost response
		}
	}
}

// A leader without a quorum rejects the second attempt as a conflict with the first one, which is not stored either.
//
//test:idle
func TestDeadLetterNeedsQuorum(t *testing.T) {
	t.Parallel()
	s := openAtLeaderWithoutFollowers(t, func(s *Store) jetstream.Stream { return s.deadLetters.letters })
	if err := s.AddDeadLetter(t.Context(), lane, newID(1), []byte("x")); err == nil {
		t.Error("the dead letter counts as stored")
	}
}

// The first calls with an Idempotency-Key all offer a secret. The leader rejects the later ones while it is still replicating
// the first, which cannot be read yet. Here that lasts, because the followers are gone.
//
//test:idle
func TestSecretThatIsBeingReplicatedIsNotMissing(t *testing.T) {
	t.Parallel()
	s := openAtLeaderWithoutFollowers(t, func(s *Store) jetstream.Stream { return s.meta })
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	var calls sync.WaitGroup
	for range 2 {
		calls.Go(func() {
			if _, err := s.Secret(ctx); !errors.Is(err, storage.ErrUnavailable) {
				t.Errorf("got %v, want an unavailable store", err)
			}
		})
	}
	calls.Wait()
}

// openAtLeaderWithoutFollowers connects to the leader of a stream in a new cluster, and kills the other servers.
func openAtLeaderWithoutFollowers(t *testing.T, stream func(*Store) jetstream.Stream) *Store {
	t.Helper()
	url, servers := startCluster(t)
	leader := stream(openAt(t, Config{URL: url, Replicas: 3})).CachedInfo().Cluster.Leader
	i := slices.IndexFunc(servers, func(s *natstest.Server) bool { return strings.HasSuffix(s.URL, ":"+strings.TrimPrefix(leader, "n")) })
	i = max(i, 0) // during an election
	s := openAt(t, Config{URL: servers[i].URL})
	servers[(i+1)%3].Kill()
	servers[(i+2)%3].Kill()
	return s
}
