package fleet

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

func checkAt(s *httptest.Server, path string) function.ReadinessCheck {
	scheme, _, _ := strings.Cut(s.URL, ":")
	return function.ReadinessCheck{Name: "the check", Scheme: scheme, Port: s.Listener.Addr().(*net.TCPAddr).Port, Path: path, Timeout: time.Minute}
}

// application is a server whose check at /healthz passes while ready is set.
type application struct {
	*httptest.Server
	ready  atomic.Bool
	checks atomic.Int64
}

func startApplication(t *testing.T) *application {
	a := &application{}
	a.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			a.checks.Add(1)
		}
		if !a.ready.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(a.Close)
	return a
}

//test:slow
func TestApplicationsOwnCheck(t *testing.T) {
	t.Parallel()
	for _, kind := range []PodKind{KindWatchdog, KindNoWatchdog} {
		t.Run(kind.String(), func(t *testing.T) {
			t.Parallel()
			app := startApplication(t)
			info := function.Pod{Name: "a", UID: "1", Addr: app.Listener.Addr().String()}
			check := checkAt(app.Server, "/healthz")
			if kind == KindWatchdog {
				info.Addr = programtest.FreeAddr(t)
				startWatchdog(t, info.Addr, "mode=http", "upstream_url="+app.URL, "fprocess=sleep 600")
				addr, _ := net.ResolveTCPAddr("tcp", info.Addr)
				check.Port = addr.Port
			}
			f := runFleet(t, &Prober{RecheckInterval: 50 * time.Millisecond})
			put := func(ready bool, checks *function.ReadinessChecks) {
				info.Ready, info.Checks = ready, checks
				f.Put(functionOf(refOf(1), info))
			}
			pending := func() *function.ReadinessChecks {
				return &function.ReadinessChecks{Pending: []function.ReadinessCheck{check}, Sufficient: true}
			}
			put(false, pending())
			e := f.Get(refOf(1))
			p := e.Pods()[0]
			expect := func(what string, want PodState) {
				t.Helper()
				if p.State() != want {
					t.Fatalf("%s: the pod is %v", what, p.State())
				}
			}
			started := func() bool { return p.State() == PodStarted }
			waitFor(t, e, "a decision", func() bool {
				return started() || app.checks.Load() > 2 && p.UnreachableReason() == "the check fails: status 503"
			})
			expect("the check fails", PodStarting)

			app.ready.Store(true)
			waitFor(t, e, "started before the provider knows", func() bool { return started() && p.Status().Kind == kind })
			put(false, pending())
			expect("the provider repeats itself", PodStarted)
			app.ready.Store(false)
			waitFor(t, e, "unready again, though the provider never saw it ready", func() bool { return !started() })

			put(true, nil)
			waitFor(t, e, "the provider's word is enough", started)
			put(false, pending())
			expect("unready later", PodStarting)
			app.ready.Store(true)
			waitFor(t, e, "recovered", started)

			put(false, &function.ReadinessChecks{Pending: []function.ReadinessCheck{check}, Awaited: "the exec probe"})
			expect("a check that weir cannot make", PodStarting)
			if got := p.UnreachableReason(); got != "the exec probe has not passed" {
				t.Errorf("reason %q", got)
			}
			put(true, nil)
			waitFor(t, e, "the provider has made it", started)
			put(false, nil) // the kubelet finds /_/ready failing
			expect("only fwatchdog's own probe fails", map[PodKind]PodState{KindWatchdog: PodStarted, KindNoWatchdog: PodStarting}[kind])
		})
	}
}

// A check that weir cannot complete, as behind a NetworkPolicy, does not delay a pod that the kubelet finds ready.
func TestProviderEndsHangingCheck(t *testing.T) {
	t.Parallel()
	var checking atomic.Bool
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(contract.HeaderMaxInflight, "0")
		if r.URL.Path == "/hang" {
			checking.Store(true)
			<-r.Context().Done()
		}
	}))
	t.Cleanup(s.Close)
	f := runFleet(t, &Prober{Timeout: time.Hour})
	check := checkAt(s, "/hang")
	check.Timeout = time.Hour
	info := function.Pod{Name: "a", UID: "1", Addr: s.Listener.Addr().String(), Checks: &function.ReadinessChecks{Pending: []function.ReadinessCheck{check}}}
	f.Put(functionOf(refOf(1), info))
	e := f.Get(refOf(1))
	waitFor(t, e, "the check", checking.Load)
	info.Ready, info.Checks = true, nil
	f.Put(functionOf(refOf(1), info))
	waitFor(t, e, "started", func() bool { return e.StartedPodCount() == 1 })
}

//test:slow
func TestRunCheck(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("another server got %s", r.URL) }))
	defer other.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("/default", func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.UserAgent(), "kube-probe/") || r.Header.Get("Accept") != "*/*" || r.URL.RawQuery != "a=b" {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	mux.HandleFunc("/headers", func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "app.test" || r.UserAgent() != "mine" || r.Header["Accept"] != nil || strings.Join(r.Header["X-A"], ",") != "1:2,3" {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	mux.HandleFunc("/399", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(399) })
	mux.HandleFunc("/endless", func(w http.ResponseWriter, _ *http.Request) {
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 4096))
		}
	})
	mux.HandleFunc("/hang", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	for path, to := range map[string]string{
		"/to-good": "/399", "/to-bad": "/missing", "/loop": "/loop",
		"/to-port": other.URL, "/to-host": strings.Replace(other.URL, "127.0.0.1", "localhost", 1),
	} {
		mux.Handle(path, http.RedirectHandler(to, http.StatusFound))
	}
	plain, secure := httptest.NewServer(mux), httptest.NewTLSServer(mux)
	defer plain.Close()
	defer secure.Close()
	for _, s := range []*httptest.Server{plain, secure} {
		for path, want := range map[string]bool{
			"/default?a=b": true, "default?a=b": true, "/headers": true, "/399": true, "/endless": true, "/missing": false, "/%zz": false,
			"/to-good": true, "/to-bad": false, "/loop": false, "/to-port": false, "/to-host": true, other.URL + "/399": true,
		} {
			c := checkAt(s, path)
			if path == "/headers" {
				c.Header = "Host: app.test\nuser-agent: mine\nAccept: \nX-A: 1:2\nX-A: 3\n"
			}
			if err := runReadinessCheck(t.Context(), "127.0.0.1", c); (err == nil) != want {
				t.Errorf("%s %s: %v", c.Scheme, path, err)
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := runReadinessCheck(ctx, "127.0.0.1", checkAt(plain, "/hang")); !isTimeout(err) {
		t.Errorf("no response: %v", err)
	}
	if err := runReadinessCheck(t.Context(), "127.0.0.1", function.ReadinessCheck{Port: checkAt(plain, "").Port}); err != nil {
		t.Errorf("an open port: %v", err)
	}
	closed, _ := net.ResolveTCPAddr("tcp", programtest.FreeAddr(t))
	if runReadinessCheck(t.Context(), "127.0.0.1", function.ReadinessCheck{Port: closed.Port}) == nil {
		t.Error("a closed port passes")
	}
}
