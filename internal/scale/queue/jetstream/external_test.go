package jetstream

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// startNATS starts a nats-server with additional configuration.
func startNATS(t testing.TB, config string) *natstest.Server {
	t.Helper()
	return natstest.New(t, natstest.Options{Config: config})
}

func openAt(t testing.TB, cfg Config) *Store {
	t.Helper()
	cfg.Log = testLog(t)
	var s *Store
	waitFor(t, "the store opens", func() bool {
		var err error
		if s, err = Open(t.Context(), cfg); err != nil && !errors.Is(err, storage.ErrUnavailable) {
			t.Fatal(err)
		} else if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	t.Cleanup(func() { s.Close() })
	return s
}

// startLoad puts and acknowledges items until stop is closed. It returns the stored and the
// processed items.
func startLoad(t testing.TB, stop <-chan struct{}, stores ...*Store) (stored, processed *itemSet, wait func()) {
	stored, processed = &itemSet{}, &itemSet{}
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	for n, s := range stores {
		for worker := range 8 {
			group.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					if stored.size()-processed.size() > 2000 { // limits the work of checkNothingLost
						time.Sleep(time.Millisecond)
						continue
					}
					text := fmt.Sprintf("%d.%d.%d", n, worker, i)
					if _, _, err := s.Put(ctx, lane, []byte(text), ""); err == nil {
						stored.add(text)
					} else if !errors.Is(err, storage.ErrUnavailable) {
						t.Errorf("put: %v", err)
					}
				}
			})
		}
		group.Go(func() {
			for ctx.Err() == nil {
				all, _ := s.Fetch(ctx, lane, 20, 500*time.Millisecond)
				var acks sync.WaitGroup
				for _, d := range all {
					// Before Ack, because its response may get lost.
					processed.add(string(d.Item().Data))
					acks.Go(func() { _ = d.Ack(ctx) })
				}
				acks.Wait()
			}
		})
	}
	go func() { <-stop; cancel() }()
	return stored, processed, group.Wait
}

// checkNothingLost processes the remaining items, and reports stored items that were lost.
func checkNothingLost(t testing.TB, s *Store, stored, processed *itemSet) {
	t.Helper()
	waitFor(t, "the lane is empty", func() bool {
		all, err := s.Fetch(t.Context(), lane, 500, time.Second)
		var acks sync.WaitGroup // concurrent, as in the queue
		for _, d := range all {
			processed.add(string(d.Item().Data))
			acks.Go(func() { d.Ack(t.Context()) })
		}
		acks.Wait()
		backlogs, err2 := s.Backlogs(t.Context())
		return err == nil && err2 == nil && len(all) == 0 && backlogs[lane].Items == 0
	})
	for text := range stored.items {
		if !processed.items[text] {
			t.Errorf("item %s was stored and is lost", text)
		}
	}
	t.Logf("%d items stored, %d processed", len(stored.items), len(processed.items))
}

//test:slow
func TestKilledServerLosesNothing(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s := openAt(t, Config{URL: server.URL, Lease: 3 * time.Second})
	stop := make(chan struct{})
	stored, processed, wait := startLoad(t, stop, s)
	for round := range 3 {
		want := stored.size() + 500
		waitFor(t, fmt.Sprintf("500 more items in round %d", round), func() bool { return stored.size() >= want })
		server.Kill()
		server.Start()
	}
	want := stored.size() + 500
	waitFor(t, "500 more items at the end", func() bool { return stored.size() >= want })
	close(stop)
	wait()
	checkNothingLost(t, s, stored, processed)
}

// A killed server can lose acknowledgements. Its consumer then counts items that are deleted, until somebody fetches.
func TestLostAcknowledgementsHideNoItem(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s := openAt(t, Config{URL: server.URL})
	whileStopped := func(do func(consumerFile string) error) {
		t.Helper()
		server.Signal(syscall.SIGINT)
		server.Wait()
		if err := do(filepath.Join(server.Dir, "jetstream/$G/streams", s.queueName(), "obs", consumerName(lane), "o.dat")); err != nil {
			t.Fatal(err)
		}
		server.Start()
		waitFor(t, "the store responds", func() bool { _, err := s.Backlogs(t.Context()); return err == nil })
	}
	put(t, s, lane, "running")
	put(t, s, lane, "done")
	delivered := append(fetch(t, s, lane, 1), fetch(t, s, lane, 1)...)
	var beforeAck []byte
	whileStopped(func(file string) (err error) { beforeAck, err = os.ReadFile(file); return err })
	ack(t, delivered[1])
	put(t, s, lane, "new")
	whileStopped(func(file string) error { return os.WriteFile(file, beforeAck, 0o600) })
	if got := backlog(t, s, lane); got.Items != 2 || got.Delivered > 1 {
		t.Errorf("got backlog %+v, want 2 items, of which the new one is not delivered", got)
	}
}

// The server saves its deliveries ten times a second. If it was killed, all earlier items count as
// delivered before.
//
//test:slow
func TestKilledServerForgetsDeliveries(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s := openAt(t, Config{URL: server.URL, Lease: 2 * time.Second})
	const n = 20
	fetchAll := func(when string, isExpected func(times int) bool) {
		t.Helper()
		seen := 0
		waitFor(t, "delivery of all items "+when, func() bool {
			got, _ := s.Fetch(t.Context(), lane, 3, time.Second) // only a few, because the server saves the first ones
			for _, d := range got {
				if seen++; !isExpected(d.DeliveryCount()) {
					t.Errorf("%s: item %d: unexpected number of deliveries %d", when, d.Item().Seq, d.DeliveryCount())
				}
			}
			return seen >= n
		})
	}
	for range n {
		if _, _, err := s.Put(t.Context(), lane, []byte("x"), ""); err != nil {
			t.Fatal(err)
		}
	}
	fetchAll("at the start", func(times int) bool { return times == 1 })
	for _, when := range []string{"after the first kill", "after the second kill"} {
		server.Kill()
		server.Start()
		fetchAll(when, func(times int) bool { return times > 1 })
	}
	s.Close()
	server.Kill()
	server.Start()
	s = openAt(t, Config{URL: server.URL, Lease: 2 * time.Second})
	fetchAll("after the store was opened again", func(times int) bool { return times > 1 })
	var newSeq uint64
	waitFor(t, "another item is stored", func() (ok bool) {
		var err error
		newSeq, _, err = s.Put(t.Context(), lane, []byte("x"), "")
		return err == nil
	})
	waitFor(t, "the new item is delivered for the first time", func() bool {
		got, _ := s.Fetch(t.Context(), lane, 2*n, time.Second)
		for _, d := range got {
			if d.Item().Seq == newSeq {
				return d.DeliveryCount() == 1
			}
		}
		return false
	})
}

// startCluster starts three servers, and returns their URLs for Config.
func startCluster(t testing.TB) (url string, servers []*natstest.Server) {
	t.Helper()
	var routes []string
	var ports []int
	for range 3 {
		ports = append(ports, programtest.FreePort(t))
		routes = append(routes, fmt.Sprintf("nats://127.0.0.1:%d", ports[len(ports)-1]))
	}
	var urls []string
	for i := range 3 {
		servers = append(servers, startNATS(t, fmt.Sprintf("cluster { name: c, listen: 127.0.0.1:%d, routes: [%s] }", ports[i], strings.Join(routes, ", "))))
		urls = append(urls, servers[i].URL)
	}
	return strings.Join(urls, ","), servers
}

//test:idle
func TestKilledClusterMemberLosesNothing(t *testing.T) {
	t.Parallel()
	url, servers := startCluster(t)
	var stores []*Store
	for range 2 {
		stores = append(stores, openAt(t, Config{URL: url, Replicas: 3, Lease: 3 * time.Second}))
	}
	secret1, _ := stores[0].Secret(t.Context())
	if secret2, err := stores[1].Secret(t.Context()); err != nil || secret1 != secret2 {
		t.Fatalf("the instances have different secrets, or an error: %v", err)
	}
	stop := make(chan struct{})
	stored, processed, wait := startLoad(t, stop, stores...)
	for round := range 2 {
		want := stored.size() + 300
		waitFor(t, fmt.Sprintf("300 more items in round %d", round), func() bool { return stored.size() >= want })
		server := servers[leader(t, stores[0], servers)]
		server.Kill()
		want = stored.size() + 300
		waitFor(t, "300 more items on two servers", func() bool { return stored.size() >= want })
		server.Start()
		waitFor(t, "all replicas are up to date", func() bool { return replicasAreCurrent(t, stores[0]) })
	}
	close(stop)
	wait()
	checkNothingLost(t, stores[0], stored, processed)
}

// leader returns the index of the server that leads the queue's stream.
func leader(t testing.TB, s *Store, servers []*natstest.Server) (n int) {
	waitFor(t, "a leader", func() bool {
		ctx, cancel := withTimeout(t.Context())
		defer cancel()
		info, err := s.calls.queue.Info(ctx)
		if err != nil || info.Cluster == nil {
			return false
		}
		n = slices.IndexFunc(servers, func(server *natstest.Server) bool {
			return strings.HasSuffix(server.URL, ":"+strings.TrimPrefix(info.Cluster.Leader, "n"))
		})
		return n >= 0
	})
	return n
}

// replicasAreCurrent reports whether all replicas of the queue are up to date.
func replicasAreCurrent(t testing.TB, s *Store) bool {
	ctx, cancel := withTimeout(t.Context())
	defer cancel()
	info, err := s.calls.queue.Info(ctx)
	if err != nil || info.Cluster == nil || info.Cluster.Leader == "" || len(info.Cluster.Replicas) != 2 {
		return false
	}
	for _, r := range info.Cluster.Replicas {
		if !r.Current || r.Offline {
			return false
		}
	}
	return true
}

//test:slow
func TestPutWithLostResponseIsStoredOnce(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s := openAt(t, Config{URL: server.URL})
	// A proxy that loses the server's responses for a second.
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var drop atomic.Bool
	go func() {
		for {
			client, err := proxy.Accept()
			if err != nil {
				return
			}
			upstream, err := net.Dial("tcp", strings.TrimPrefix(server.URL, "nats://"))
			if err != nil {
				client.Close()
				continue
			}
			go copyData(upstream, client, nil)
			go copyData(client, upstream, &drop)
		}
	}()
	proxied := openAt(t, Config{URL: "nats://" + proxy.Addr().String()})
	drop.Store(true)
	time.AfterFunc(time.Second, func() { drop.Store(false) })
	seq, dup, err := proxied.Put(t.Context(), lane, []byte("x"), "")
	if err != nil || dup {
		t.Fatal(dup, err)
	}
	if b := backlog(t, s, lane); b.Items != 1 {
		t.Fatalf("got %d items, want 1", b.Items)
	}
	if d := fetch(t, s, lane, 1)[0]; d.Item().Seq != seq {
		t.Fatalf("got item %d, want %d", d.Item().Seq, seq)
	}
}

// copyData copies until the connection ends. If drop is set, it closes the connection instead.
func copyData(to, from net.Conn, drop *atomic.Bool) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 && drop != nil && drop.Load() {
			return
		}
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

//test:slow
func TestOpenErrors(t *testing.T) {
	t.Parallel()
	plain := startNATS(t, "")
	withoutJetStream := natstest.New(t, natstest.Options{NoJetStream: true})
	withUsers := startNATS(t, `authorization { users = [
		{ user: weir, password: secret }
		{ user: guest, password: guest, permissions: { publish: ["$JS.API.INFO"], subscribe: ["_INBOX.>"] } } ] }`)
	ca := newCA(t)
	withTLS := startNATS(t, fmt.Sprintf("tls { cert_file: %q, key_file: %q, ca_file: %q, verify: true }", ca.cert("server"), ca.key("server"), ca.file))
	tlsURL := strings.Replace(withTLS.URL, "nats://", "tls://", 1)
	otherCA := newCA(t)
	invalidFile := filepath.Join(t.TempDir(), "junk")
	if err := os.WriteFile(invalidFile, []byte("functions: {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	withNkey := startNATS(t, "authorization { users = [ { nkey: UC6NLCN7AS34YOJVCYD4PJ3QB7QGLYG5B5IMBT25VW5K4TNUJODM7BOX } ] }")
	for _, test := range []struct {
		name        string
		cfg         Config
		want        []string // parts of the error, or !TEXT for a text that must be missing
		unavailable bool
	}{
		{"plain", Config{URL: plain.URL}, nil, false},
		{"no server", Config{URL: fmt.Sprintf("nats://127.0.0.1:%d", programtest.FreePort(t))}, []string{"no servers"}, true},
		{"no JetStream", Config{URL: withoutJetStream.URL}, []string{"-js"}, false},
		{"replicas without a cluster", Config{URL: plain.URL, Replicas: 3, Name: "three"}, []string{"3 replicas", "cluster"}, false},
		{"no user", Config{URL: withUsers.URL}, []string{"credentials"}, false},
		{"wrong password", Config{URL: withUsers.URL, User: "weir", Password: "x"}, []string{"credentials"}, false},
		{"user", Config{URL: withUsers.URL, User: "weir", Password: "secret"}, nil, false},
		{"user in the URL", Config{URL: strings.Replace(withUsers.URL, "://", "://weir:secret@", 1)}, nil, false},
		{"no permissions", Config{URL: withUsers.URL, User: "guest", Password: "guest"}, []string{"allow", "$JS.API.>"}, false},
		{"unknown CA", Config{URL: tlsURL}, []string{"CA"}, false},
		{"another CA", Config{URL: tlsURL, CA: otherCA.file, Certificate: ca.cert("client"), Key: ca.key("client")}, []string{"CA"}, false},
		{"no client certificate", Config{URL: tlsURL, CA: ca.file}, []string{"client certificate"}, false},
		{"certificate without key", Config{URL: tlsURL, CA: ca.file, Certificate: ca.cert("client")}, []string{"key"}, false},
		{"TLS", Config{URL: tlsURL, CA: ca.file, Certificate: ca.cert("client"), Key: ca.key("client")}, nil, false},
		{"server without TLS", Config{URL: strings.Replace(plain.URL, "nats://", "tls://", 1)}, []string{"does not support TLS"}, false},
		{"missing CA file", Config{URL: tlsURL, CA: "/does/not/exist"}, []string{"CA", "/does/not/exist"}, false},
		{"invalid CA file", Config{URL: tlsURL, CA: invalidFile}, []string{"the CA's file", "!nats://HOST"}, false},
		{"invalid certificate file", Config{URL: tlsURL, CA: ca.file, Certificate: invalidFile, Key: ca.key("client")}, []string{"client certificate", "PEM"}, false},
		{"invalid credentials file", Config{URL: withNkey.URL, Credentials: invalidFile}, []string{"credentials file"}, false},
		{"bad URL", Config{URL: "nats://127.0.0.1:port"}, []string{"nats://HOST:PORT"}, false},
		{"password is not in the error", Config{URL: fmt.Sprintf("nats://user:hidden@127.0.0.1:%d", programtest.FreePort(t))}, []string{"!hidden"}, true},
		{"directory and URL", Config{URL: plain.URL, Dir: t.TempDir()}, []string{"either a directory"}, false},
		{"no directory and no URL", Config{}, []string{"either a directory"}, false},
		{"embedded server with replicas", Config{Dir: t.TempDir(), Replicas: 3}, []string{"replicas"}, false},
		{"invalid name", Config{Dir: t.TempDir(), Name: "a.b"}, []string{"a.b"}, false},
		{"open port without a password", Config{Dir: t.TempDir(), Listen: "0.0.0.0:0"}, []string{"password"}, false},
		{"invalid directory", Config{Dir: "/proc/nowhere"}, []string{"/proc/nowhere"}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.cfg.Log = testLog(t)
			s, err := Open(t.Context(), test.cfg)
			if s != nil {
				s.Close()
			}
			if test.want == nil {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			if err == nil {
				t.Fatal("got no error")
			}
			t.Log(err)
			if errors.Is(err, storage.ErrUnavailable) != test.unavailable {
				t.Errorf("got ErrUnavailable %v, want %v", !test.unavailable, test.unavailable)
			}
			for _, want := range test.want {
				if not, is := strings.CutPrefix(want, "!"); is == strings.Contains(err.Error(), strings.TrimPrefix(want, "!")) {
					t.Errorf("%v: want %q%q", err, want, not)
				}
			}
		})
	}
}

func TestStreamSettingsAreUpdated(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "")
	s := openAt(t, Config{URL: server.URL, MaxLane: 10})
	put(t, s, lane, "kept")
	s.Close()
	s = openAt(t, Config{URL: server.URL, MaxLane: 1, Window: time.Hour})
	if _, _, err := s.Put(t.Context(), lane, nil, ""); !errors.Is(err, storage.ErrFull) {
		t.Fatalf("put above the new limit: got %v, want ErrFull", err)
	}
	if got := s.calls.queue.CachedInfo().Config; got.Duplicates != time.Hour || got.MaxMsgsPerSubject != 1 {
		t.Fatalf("%+v", got)
	}
	conn, err := nats.Connect(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, _ := conn.JetStream()
	if _, err := js.AddStream(&nats.StreamConfig{Name: "other-queue", Subjects: []string{"other.>"}}); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Config{URL: server.URL, Name: "other"}); err == nil || !strings.Contains(err.Error(), "another prefix") {
		t.Fatalf("stream of another program: got %v, want an error", err)
	}
}

type certAuthority struct {
	t    testing.TB
	dir  string
	file string
	root *x509.Certificate
	priv *ecdsa.PrivateKey
}

func newCA(t testing.TB) *certAuthority {
	ca := &certAuthority{t: t, dir: t.TempDir()}
	ca.file = filepath.Join(ca.dir, "ca.pem")
	ca.priv, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	ca.root = &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test CA"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	ca.write(ca.file, ca.root, ca.priv)
	for i, name := range []string{"server", "client"} {
		priv, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		leaf := &x509.Certificate{SerialNumber: big.NewInt(int64(i + 2)), Subject: pkix.Name{CommonName: name},
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
			IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
		ca.write(ca.cert(name), leaf, priv)
		der, err := x509.MarshalPKCS8PrivateKey(priv)
		if err != nil {
			t.Fatal(err)
		}
		ca.pem(ca.key(name), "PRIVATE KEY", der)
	}
	return ca
}

func (ca *certAuthority) cert(name string) string { return filepath.Join(ca.dir, name+".pem") }
func (ca *certAuthority) key(name string) string  { return filepath.Join(ca.dir, name+".key") }

func (ca *certAuthority) write(path string, cert *x509.Certificate, priv *ecdsa.PrivateKey) {
	der, err := x509.CreateCertificate(rand.Reader, cert, ca.root, &priv.PublicKey, ca.priv)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.pem(path, "CERTIFICATE", der)
}

func (ca *certAuthority) pem(path, kind string, der []byte) {
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		ca.t.Fatal(err)
	}
}

// TestWronglyAcknowledged: after a restart, a server of a cluster may treat items as acknowledged that weir is
// not done with. They must be delivered again, even if the lane is never idle.
//
//test:slow
func TestWronglyAcknowledged(t *testing.T) {
	t.Parallel()
	s, ctx := openAt(t, Config{URL: startNATS(t, "").URL, Lease: time.Hour}), t.Context()
	var all []storage.Delivery
	fetchNext := func() bool {
		got, _ := s.Fetch(ctx, "lane", 1, 0)
		all = append(all, got...)
		return len(got) > 0
	}
	for _, data := range []string{"forgotten", "running"} {
		if _, _, err := s.Put(ctx, "lane", []byte(data), ""); err != nil {
			t.Fatal(err)
		}
		programtest.Eventually(t, "the item is delivered", fetchNext)
	}
	if err := s.requestRetrying(ctx, nil, all[0].(*delivery).msg.Reply, []byte("+ACK")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(ctx, all[0].Item().Seq); err != nil {
		t.Fatalf("the item is lost: %v", err)
	}
	programtest.Eventually(t, "an item is delivered again", func() bool {
		_, _ = s.Backlogs(ctx)
		return fetchNext()
	})
	if data := string(all[2].Item().Data); data != "forgotten" {
		t.Errorf("got %q, want the forgotten item", data)
	}
	for _, d := range all { // two of them are from the old consumer
		if err := d.Ack(ctx); err != nil {
			t.Error(err)
		}
	}
	if left, err := s.Backlogs(ctx); err != nil || len(left) > 0 {
		t.Errorf("Backlogs: got %v, %v, want no items", left, err)
	}
}
