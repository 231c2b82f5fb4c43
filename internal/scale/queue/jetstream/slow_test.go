package jetstream

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// slowProxy returns the URL of a proxy at which each large response of the server takes longer than attemptTimeout.
func slowProxy(t *testing.T, server *natstest.Server, size int) string {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxy.Close() })
	go func() {
		client, err := proxy.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		upstream, err := net.Dial("tcp", strings.TrimPrefix(server.URL, "nats://"))
		if err != nil {
			return
		}
		defer upstream.Close()
		go io.Copy(upstream, client)
		for {
			if _, err := io.CopyN(client, upstream, int64(size/2)); err != nil {
				return
			}
			time.Sleep(attemptTimeout * 6 / 10)
		}
	}()
	return "nats://" + proxy.Addr().String()
}

//test:slow
func TestSlowLargeItemIsRead(t *testing.T) {
	t.Parallel()
	const size = 256 << 10
	for name, read := range map[string]func(*testing.T, *Store, uint64) []byte{
		"Get": func(t *testing.T, s *Store, seq uint64) []byte {
			item, err := s.Get(t.Context(), seq)
			if err != nil {
				t.Fatal(err)
			}
			return item.Data
		},
		"Fetch": func(t *testing.T, s *Store, _ uint64) []byte {
			got, err := s.Fetch(t.Context(), lane, 4, time.Second)
			if err != nil || len(got) != 1 {
				t.Fatalf("got %d items, %v", len(got), err)
			}
			return got[0].Item().Data
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openAt(t, Config{URL: slowProxy(t, startNATS(t, ""), size)})
			if got := read(t, s, put(t, s, lane, strings.Repeat("x", size))); len(got) != size {
				t.Errorf("got %d bytes, want %d", len(got), size)
			}
		})
	}
}

func TestItemAboveLoweredLimitIsFetched(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "max_payload: 20MB")
	s := openAt(t, Config{URL: server.URL, MaxData: 2 * maxPullBytes})
	programtest.WaitFor(t, "the item is stored", func() error { // a busy machine may need more than serverRequestTimeout
		_, _, err := s.Put(t.Context(), lane, make([]byte, maxPullBytes+1), "once")
		return err
	})
	if got := fetch(t, openAt(t, Config{URL: server.URL}), lane, 4); len(got) != 1 {
		t.Errorf("got %d items, want 1", len(got))
	}
}
