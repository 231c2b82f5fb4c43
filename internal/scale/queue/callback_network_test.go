package queue_test

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// newNetworkTest sends callbacks over the network, with short waits between attempts. Loopback is allowed
// unless cfg.Allow is set.
func newNetworkTest(t *testing.T, cfg callback.Config) *senderTest {
	t.Helper()
	if cfg.Allow == nil {
		cfg.Allow = []string{"127.0.0.0/8", "::1"}
	}
	if cfg.MaxBody == 0 {
		cfg.MaxBody = 1 << 20
	}
	cfg.Retry = function.RetryPolicy{Attempts: 4, Jitter: function.NoJitter, MinWait: time.Millisecond, MaxWait: time.Millisecond}
	s := newSenderTest(t, cfg, queuetest.Config{}, nil)
	s.network = nil
	var err error
	s.CallbackSender, err = queue.NewCallbackSender(cfg, queue.CallbackParts{Store: s.memory.Store(), Log: s.logger()})
	if err != nil {
		t.Fatal(err)
	}
	_, kill := runSender(s.CallbackSender)
	t.Cleanup(kill)
	return s
}

// waitForEnd waits until a callback has ended.
func (s *senderTest) waitForEnd(id storage.ID) storage.CallbackStatus {
	s.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		if got := s.callbackState(id); got.State.Ended() {
			return got
		}
	}
	s.t.Fatalf("got callback %+v, want it to have ended", s.callbackState(id))
	return storage.CallbackStatus{}
}

func startServer(t *testing.T, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Listener: programtest.Listen(t), Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	return server
}

func TestCallbackOverTheNetwork(t *testing.T) {
	var got *http.Request
	var body []byte
	server := startServer(t, func(_ http.ResponseWriter, r *http.Request) {
		got = r
		body, _ = io.ReadAll(r.Body)
	})
	s := newNetworkTest(t, callback.Config{})
	if outcome := s.waitForEnd(s.putCallback(1, server.URL+"/hook%2Fx?k=v")); outcome.State != storage.StateSucceeded || outcome.Code != 200 {
		t.Fatalf("got callback %+v, want succeeded with 200", outcome)
	}
	if got.Method != "POST" || got.RequestURI != "/hook%2Fx?k=v" || string(body) != "result" || got.ContentLength != 6 || got.Header.Get("X-Call-Id") != "trace-1" || got.Header.Get("Content-Type") != "text/plain" {
		t.Errorf("got request %+v with body %q", got, body)
	}
}

func TestCallbackIsRetriedAfterNetworkErrors(t *testing.T) {
	var tries atomic.Int32
	server := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		switch tries.Add(1) {
		case 1:
			panic(http.ErrAbortHandler)
		case 2:
			w.WriteHeader(500)
		case 3:
			c, _, _ := w.(http.Hijacker).Hijack()
			_, _ = c.Write([]byte("HTTP/1.1 2"))
			_ = c.Close()
		}
	})
	s := newNetworkTest(t, callback.Config{})
	if got := s.waitForEnd(s.putCallback(1, server.URL)); got.State != storage.StateSucceeded || got.Attempts != 4 || tries.Load() != 4 {
		t.Errorf("got callback %+v after %d requests, want succeeded after 4", got, tries.Load())
	}
	server.Close()
	if got := s.waitForEnd(s.putCallback(2, server.URL)); got.State != storage.StateFailed || got.Attempts != 4 || !strings.Contains(got.Reason, "refused") {
		t.Errorf("connection refused: got callback %+v", got)
	}
}

//test:slow
func TestCallbackTimeout(t *testing.T) {
	enough := make(chan struct{})
	server := startServer(t, func(http.ResponseWriter, *http.Request) { <-enough })
	defer close(enough)
	s := newNetworkTest(t, callback.Config{Timeout: 200 * time.Millisecond})
	if got := s.waitForEnd(s.putCallback(1, server.URL+"/never")); got.State != storage.StateFailed || got.Attempts != 4 || got.Reason != "attempts: no answer in time" {
		t.Errorf("no response: got callback %+v", got)
	}

	// The receiver accepts connections, but does not respond to the TLS handshake.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	if got := s.waitForEnd(s.putCallback(3, "https://"+silent.Addr().String())); got.State != storage.StateFailed || got.Attempts != 4 {
		t.Errorf("no TLS handshake: got callback %+v", got)
	}
}

// Only the status counts.
//
//test:slow
func TestCallbackWithEndlessResponseSucceeds(t *testing.T) {
	server := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		for r.Context().Err() == nil {
			_, _ = w.Write([]byte("x"))
			_ = http.NewResponseController(w).Flush()
			time.Sleep(10 * time.Millisecond)
		}
	})
	// On a busy machine the status may take seconds.
	s := newNetworkTest(t, callback.Config{Timeout: 5 * time.Second})
	if got := s.waitForEnd(s.putCallback(1, server.URL)); got.State != storage.StateSucceeded || got.Attempts != 1 {
		t.Errorf("got callback %+v, want succeeded", got)
	}
}

func TestCallbackResponseIsLimited(t *testing.T) {
	var sent atomic.Int64
	server := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/head" {
			for range 200 {
				w.Header().Add("X-Long", strings.Repeat("x", 1000))
			}
			return
		}
		for range 1 << 12 {
			n, err := w.Write(make([]byte, 1<<16))
			sent.Add(int64(n))
			if err != nil {
				return
			}
		}
	})
	s := newNetworkTest(t, callback.Config{})
	if got := s.waitForEnd(s.putCallback(1, server.URL+"/body")); got.State != storage.StateSucceeded {
		t.Errorf("huge body: got callback %+v, want succeeded", got)
	}
	server.CloseClientConnections()
	if n := sent.Load(); n > 64<<20 {
		t.Errorf("got %d bytes sent by the receiver, want at most 64 MiB", n)
	}
	if got := s.waitForEnd(s.putCallback(2, server.URL+"/head")); got.State != storage.StateFailed || got.Attempts != 4 {
		t.Errorf("huge header: got callback %+v, want failed", got)
	}
}

func TestCallbackDoesNotFollowRedirects(t *testing.T) {
	var followed atomic.Bool
	server := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/there" {
			followed.Store(true)
		}
		http.Redirect(w, r, "/there", http.StatusTemporaryRedirect)
	})
	s := newNetworkTest(t, callback.Config{})
	if got := s.waitForEnd(s.putCallback(1, server.URL+"/here")); got.State != storage.StateFailed || got.Code != 307 || followed.Load() {
		t.Errorf("got callback %+v, followed: %t", got, followed.Load())
	}
}

func TestCallbackVerifiesTLS(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer server.Close()
	server.Config.ErrorLog = nil
	s := newNetworkTest(t, callback.Config{})
	if got := s.waitForEnd(s.putCallback(1, server.URL)); got.State != storage.StateFailed || !strings.Contains(got.Reason, "certificate") || requests.Load() != 0 {
		t.Errorf("unknown authority: got callback %+v, %d requests", got, requests.Load())
	}
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	s = newNetworkTest(t, callback.Config{RootCAs: roots})
	if got := s.waitForEnd(s.putCallback(1, server.URL)); got.State != storage.StateSucceeded || requests.Load() != 1 {
		t.Errorf("known authority: got callback %+v, %d requests", got, requests.Load())
	}
	// The certificate is for example.com and 127.0.0.1.
	local := dnsResolver(t, func(string) []netip.Addr { return []netip.Addr{netip.MustParseAddr("127.0.0.1")} })
	s = newNetworkTest(t, callback.Config{RootCAs: roots, Resolver: local})
	port := server.URL[strings.LastIndexByte(server.URL, ':'):]
	if got := s.waitForEnd(s.putCallback(1, "https://other.example"+port)); got.State != storage.StateFailed || requests.Load() != 1 {
		t.Errorf("other name: got callback %+v, %d requests", got, requests.Load())
	}
}

// The address is checked after the DNS lookup of the connection, because a name can change its address.
func TestCallbackChecksResolvedAddress(t *testing.T) {
	var requests atomic.Int32
	server := startServer(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	u, _ := url.Parse(server.URL)
	loopback, mapped := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("::ffff:127.0.0.1")
	for name, addrs := range map[string][]netip.Addr{
		"rebound.example": {loopback},
		"mapped.example":  {mapped},
		"both.example":    {netip.MustParseAddr("127.0.0.2"), loopback, netip.MustParseAddr("::1")},
	} {
		resolver := dnsResolver(t, func(string) []netip.Addr { return addrs })
		s := newNetworkTest(t, callback.Config{Resolver: resolver, Allow: []string{"10.255.255.1"}})
		if err := s.Check("http://" + name + ":" + u.Port()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		got := s.waitForEnd(s.putCallback(1, "http://"+name+":"+u.Port()+"/"))
		if got.State != storage.StateFailed || got.Attempts != 0 || !strings.Contains(got.Reason, "WEIR_CALLBACK_ALLOW") || requests.Load() != 0 {
			t.Errorf("%s: got callback %+v, %d requests", name, got, requests.Load())
		}
	}
	for _, allow := range []string{"127.0.0.1", "receiver.example", "127.0.0.0/8"} {
		before := requests.Load()
		resolver := dnsResolver(t, func(string) []netip.Addr {
			return []netip.Addr{loopback}
		})
		s := newNetworkTest(t, callback.Config{Resolver: resolver, Allow: []string{allow}})
		if got := s.waitForEnd(s.putCallback(1, "http://receiver.example:"+u.Port()+"/")); got.State != storage.StateSucceeded || requests.Load() != before+1 {
			t.Errorf("allowed by %s: got callback %+v, want succeeded", allow, got)
		}
	}
}

func TestCallbackUsesAllowedAddressesOfAName(t *testing.T) {
	server := startServer(t, func(http.ResponseWriter, *http.Request) {})
	u, _ := url.Parse(server.URL)
	resolver := dnsResolver(t, func(string) []netip.Addr {
		return []netip.Addr{netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.1")}
	})
	s := newNetworkTest(t, callback.Config{Resolver: resolver, Allow: []string{"127.0.0.1"}})
	if got := s.waitForEnd(s.putCallback(1, "http://receiver.example:"+u.Port()+"/")); got.State != storage.StateSucceeded {
		t.Errorf("%+v", got)
	}
	server.Close() // a connection to the allowed address may succeed later
	if got := s.waitForEnd(s.putCallback(2, "http://receiver.example:"+u.Port()+"/")); got.State != storage.StateFailed || got.Attempts != 4 {
		t.Errorf("%+v", got)
	}
}

func TestCallbackToThisHostIsRefused(t *testing.T) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	s := newNetworkTest(t, callback.Config{Allow: []string{"receiver.example"}})
	for _, a := range addrs {
		ip := a.(*net.IPNet).IP
		if err := s.Check("http://" + net.JoinHostPort(ip.String(), "80") + "/"); err == nil {
			t.Errorf("%s: got no error", ip)
		}
	}
}

func TestCallbackConnectionsAreReused(t *testing.T) {
	var mu sync.Mutex
	from := map[string]bool{}
	server := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		from[r.RemoteAddr] = true
		_, _ = io.WriteString(w, "thank you")
	})
	s := newNetworkTest(t, callback.Config{})
	for i := range 100 {
		s.waitForEnd(s.putCallback(i, server.URL))
	}
	mu.Lock()
	defer mu.Unlock()
	if len(from) > callback.DefaultConcurrency {
		t.Errorf("got %d connections for 100 callbacks", len(from))
	}
}

// dnsResolver returns a resolver with its own DNS server, which responds with the addresses that lookup returns.
func dnsResolver(t *testing.T, lookup func(name string) []netip.Addr) *net.Resolver {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go func() {
		buf := make([]byte, 1<<12)
		for {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			if answer := answerDNS(buf[:n], lookup); answer != nil {
				_, _ = conn.WriteTo(answer, from)
			}
		}
	}()
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "udp", conn.LocalAddr().String())
	}}
}

// answerDNS responds to a query (RFC 1035) for the IPv4 or IPv6 addresses of a name.
func answerDNS(query []byte, lookup func(name string) []netip.Addr) []byte {
	var labels []string
	at := 12
	for at < len(query) && query[at] != 0 {
		end := at + 1 + int(query[at])
		if end >= len(query) {
			return nil
		}
		labels = append(labels, string(query[at+1:end]))
		at = end
	}
	at += 5
	if at > len(query) {
		return nil
	}
	kind := binary.BigEndian.Uint16(query[at-4:])
	out := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[12:at]...)
	count := uint16(0)
	for _, addr := range lookup(strings.Join(labels, ".")) {
		if (kind == 1) != addr.Is4() || kind != 1 && kind != 28 {
			continue
		}
		raw := addr.AsSlice()
		out = append(out, 0xc0, 12, 0, byte(kind), 0, 1, 0, 0, 0, 0, 0, byte(len(raw)))
		out = append(out, raw...)
		count++
	}
	binary.BigEndian.PutUint16(out[6:], count)
	return out
}

func TestCallbackRequestHasNoInvalidHeaders(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	got := make(chan *http.Request, 1)
	go func() {
		c, err := listener.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		r, err := http.ReadRequest(bufio.NewReader(c))
		if err == nil {
			_, _ = io.Copy(io.Discard, r.Body)
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
		}
		got <- r
	}()
	s := newNetworkTest(t, callback.Config{})
	m := &storage.Message{Function: function.Ref{Name: "f", Namespace: "fn"}, Callback: "http://" + listener.Addr().String() + "/"}
	answer := &queue.Response{Status: 200, Header: http.Header{"X-Bad": {"a\r\nInjected: yes", "fine"}, "Bad Name": {"x"}, "Transfer-Encoding": {"chunked"}, "Host": {"other"}, "User-Agent": {"mine"}}}
	if err := s.Put(context.Background(), m, callID(1), &storage.Call{State: storage.StateSucceeded, Code: 200, Ended: time.Now()}, answer); err != nil {
		t.Fatal(err)
	}
	if outcome := s.waitForEnd(callID(1)); outcome.State != storage.StateSucceeded {
		t.Fatalf("%+v", outcome)
	}
	r := <-got
	if r == nil || r.Host != listener.Addr().String() || r.TransferEncoding != nil || r.ContentLength != 0 || r.Header.Get("Injected") != "" ||
		r.Header.Get("User-Agent") != "mine" || len(r.Header["X-Bad"]) != 1 || r.Proto != "HTTP/1.1" {
		t.Errorf("%+v", r)
	}
}
