package callback

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestPostKeepsWeirsOwnHeadersToItself(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) != "result" || r.Header.Get("X-Of-The-Function") != "kept" {
			t.Errorf("got the body %q and the header %v", body, r.Header)
		}
		if r.Header.Get(storage.HeaderDataset) != "" || r.Header.Get("X-Weir-Caller") != "" {
			t.Errorf("the receiver got the header %v", r.Header)
		}
		w.WriteHeader(http.StatusTeapot)
	}))
	defer server.Close()
	m := &storage.Message{Body: []byte("result"), Header: http.Header{"X-Of-The-Function": {"kept"}, storage.HeaderDataset: {"1"}}}
	m.SetCaller(function.Caller{"somebody"})
	c := newTestClient(t, Config{Allow: []string{"127.0.0.1", "::1"}})
	if status, _, err := c.Post(t.Context(), c.ReceiverOf(server.URL), m); status != http.StatusTeapot || err != nil {
		t.Errorf("got %d, %v, want the status of the receiver", status, err)
	}
}

// A stored URL may have been accepted with other settings.
func TestPostChecksTheAddressAgain(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the receiver got a request") }))
	defer server.Close()
	c := newTestClient(t, Config{})
	if _, _, err := c.Post(t.Context(), c.ReceiverOf(server.URL), &storage.Message{Header: http.Header{}}); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v, want ErrRefused", err)
	}
}

func TestStrangersCallbackUsesNoConnectionOfOthers(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Peer", r.RemoteAddr)
		w.Header()["Via"] = r.Header["Via"]
	}))
	defer server.Close()
	c := newTestClient(t, Config{Allow: []string{"127.0.0.1", "::1"}})
	post := func(caller ...string) http.Header {
		m := &storage.Message{Header: http.Header{}}
		m.SetCaller(caller)
		_, header, err := c.Post(t.Context(), c.ReceiverOf(server.URL), m)
		if err != nil {
			t.Fatal(err)
		}
		return header
	}
	insider, stranger := post(), post(function.CallerIsStranger)
	if insider.Get("X-Peer") == stranger.Get("X-Peer") || insider.Get("Via") != "" || stranger.Get("Via") == "" {
		t.Errorf("the receiver saw %v, and for the stranger %v", insider, stranger)
	}
}

func TestPrivateAddressIsRefusedOnlyForStrangers(t *testing.T) {
	c := newTestClient(t, Config{Allow: []string{"10.7.0.0/16"}})
	for host, isForAll := range map[string]bool{"10.1.2.3": false, "[fd00::2]": false, "[64:ff9b::a01:203]": false, "10.7.0.1": true, "203.0.113.9": true} {
		url := "http://" + host + "/"
		forInsider, forStranger := c.CheckURL(url, nil), c.CheckURL(url, function.Caller{function.CallerIsStranger})
		if forInsider != nil || (forStranger == nil) != isForAll {
			t.Errorf("%s: got %v, and for a stranger %v", host, forInsider, forStranger)
		}
	}
	m := &storage.Message{Header: http.Header{}}
	m.SetCaller(function.Caller{function.CallerIsStranger})
	if _, _, err := c.Post(t.Context(), c.ReceiverOf("http://10.1.2.3/"), m); !errors.Is(err, ErrRefused) {
		t.Errorf("a stored callback: got %v, want ErrRefused", err)
	}
}

func TestClusterWithPublicAddressesIsPrivate(t *testing.T) {
	pods := netip.MustParsePrefix("2001:db8:1::/56")
	for _, denyPrivate := range []bool{false, true} {
		c := newTestClient(t, Config{IsInCluster: pods.Contains, DenyPrivate: denyPrivate, Allow: []string{"203.0.113.7"}})
		for _, row := range []struct {
			host, addr string
			isForAll   bool
		}{
			{"gke.example", "34.118.224.20", false},
			{"gke.example", "2600:2d00:0:4::20", false},
			{"pod.example", "2001:db8:1:2::3", false},
			{"billing.shop.svc", "203.0.113.9", false},
			{"Billing.shop.svc.cluster.local.", "203.0.113.9", false},
			{"allowed.shop.svc", "203.0.113.7", true},
			{"hook.svc.example", "203.0.113.9", true},
		} {
			addr := netip.MustParseAddr(row.addr)
			forInsider, forStranger := c.guard.checkAddressOf(row.host, addr, false), c.guard.checkAddressOf(row.host, addr, true)
			isForInsiders := row.isForAll || !denyPrivate
			if (forInsider == nil) != isForInsiders || (forStranger == nil) != row.isForAll {
				t.Errorf("%+v with DenyPrivate %v: got %v, and for a stranger %v", row, denyPrivate, forInsider, forStranger)
			}
		}
	}
}

func TestOnlyAnAsynchronousPathHasAFurtherCallback(t *testing.T) {
	const next = "http://receiver.example/"
	c := newTestClient(t, Config{Own: []string{"weir"}, Namespace: "apps"})
	for url, want := range map[string]string{"http://weir/async-function/f/x": next, "http://weir/function/f/x": ""} {
		call := c.ReceiverOf(url).AsCall(&storage.Message{Header: http.Header{contract.HeaderCallbackURL: {next}}}, time.Now())
		if call.Function.String() != "f.apps" || call.Path != "/x" || call.Callback != want || len(call.Header) > 0 {
			t.Errorf("%s: got %+v, want the callback %q and no header", url, call, want)
		}
	}
}
