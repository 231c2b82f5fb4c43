package embedded

import (
	"errors"
	"log/slog"
	"strconv"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The tests of package jetstream use a Server with real streams: index_test.go, blockcache_test.go, damage_test.go and
// full_disk_test.go.

func start(t *testing.T, cfg Config) *Server {
	t.Helper()
	cfg.Dir = t.TempDir()
	cfg.Log = slog.New(slog.DiscardHandler)
	s, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestListen(t *testing.T) {
	t.Parallel()
	s := start(t, Config{})
	if addr := s.running.Addr(); addr != nil {
		t.Fatalf("got a server at %v, want no port", addr)
	}
	s = start(t, Config{Listen: "127.0.0.1:0", User: "u", Password: "p"})
	addr := s.running.Addr().String()
	if _, err := nats.Connect("nats://" + addr); !errors.Is(err, nats.ErrAuthorization) {
		t.Fatalf("connect without a password: got %v, want %v", err, nats.ErrAuthorization)
	}
	conn, err := nats.Connect("nats://u:p@" + addr)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	conn, err = s.Connect()
	if err != nil {
		t.Fatalf("connect within the process: %v", err)
	}
	conn.Close()
}

// The server's default is 1,000 consumers, and weir needs one for each function with queued calls.
func TestConsumersHaveNoLimit(t *testing.T) {
	t.Parallel()
	conn, err := start(t, Config{}).Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, _ := jetstream.New(conn)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "queue"})
	if err != nil {
		t.Fatal(err)
	}
	for i := range server.JSDefaultMaxConsumersPerStream + 1 {
		if _, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: strconv.Itoa(i), MemoryStorage: true}); err != nil {
			t.Fatalf("consumer %d: %v", i+1, err)
		}
	}
}

func TestSyncOption(t *testing.T) {
	t.Parallel()
	for _, sync := range []bool{false, true} {
		s := start(t, Config{Sync: sync})
		if got := s.running.JetStreamConfig().SyncAlways; got != sync {
			t.Errorf("SyncAlways: got %v, want %v", got, sync)
		}
	}
}
