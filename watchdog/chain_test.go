package watchdog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	concurrencylimiter "github.com/openfaas/faas-middleware/concurrency-limiter"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestRejectionEqualsThatOfFaasMiddleware(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	h := func(w http.ResponseWriter, r *http.Request) { entered <- struct{}{}; <-leave }
	ours := startInproc(t, h, "max_inflight=2")
	theirs := httptest.NewServer(concurrencylimiter.NewConcurrencyLimiter(http.HandlerFunc(h), 2))
	defer theirs.Close()

	defer occupy(t, theirs.URL, 2, entered)()
	defer occupy(t, ours.url, 2, entered)()
	defer close(leave)
	want, wantBody := get(t, theirs.URL)
	got, gotBody := get(t, ours.url)
	if got.StatusCode != want.StatusCode || gotBody != wantBody {
		t.Errorf("got %d %q, faas-middleware %d %q", got.StatusCode, gotBody, want.StatusCode, wantBody)
	}
	for name := range want.Header {
		if name != "Date" && got.Header.Get(name) != want.Header.Get(name) {
			t.Errorf("%s: %q, faas-middleware %q", name, got.Header.Get(name), want.Header.Get(name))
		}
	}
	if got.Header.Get(contract.HeaderReject) != contract.RejectInflight || got.Header.Get("Retry-After") != "1" {
		t.Errorf("reason or Retry-After is missing: %v", got.Header)
	}
	if resp, reason := get(t, ours.url+contract.ReadyPath); resp.StatusCode != http.StatusTooManyRequests || !strings.Contains(reason, "max_inflight") {
		t.Errorf("/_/ready at the limit: %d %q", resp.StatusCode, reason)
	}
	if resp, _ := get(t, ours.url+contract.HealthPath); resp.StatusCode != http.StatusOK {
		t.Errorf("/_/health at the limit: %d", resp.StatusCode)
	}
}

// Gateways repeat a request on another pod if the response has HeaderReject. The handler
// must not be able to set it, because it has already run the request.
func TestHandlerCannotSetWatchdogHeaders(t *testing.T) {
	t.Parallel()
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(contract.HeaderReject, "memory")
		w.Header().Set(contract.HeaderInternalResponse, "of-watchdog")
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	resp, _ := get(t, w.url)
	if resp.Header.Get(contract.HeaderReject) != "" || resp.Header.Get(contract.HeaderInternalResponse) != "" {
		t.Errorf("the client received them: %v", resp.Header)
	}
	if resp.Header.Get("Retry-After") != "7" {
		t.Error("the handler's Retry-After is lost")
	}
}

func TestPanicFreesTheSlotAndAbortsTheResponse(t *testing.T) {
	t.Parallel()
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/begun" {
			io.WriteString(w, "half")
			http.NewResponseController(w).Flush()
		}
		if r.URL.Path == "/abort" {
			panic(http.ErrAbortHandler) // as a proxy does
		}
		if r.URL.Path != "/ok" {
			panic("on purpose")
		}
	}, "max_inflight=1")
	for _, path := range []string{"/at-once", "/begun", "/abort", "/at-once", "/begun"} {
		resp, err := http.Get(w.url + path)
		if err == nil {
			_, err = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		if err == nil {
			t.Errorf("%s: the client got a complete response", path)
		}
	}
	if resp, _ := get(t, w.url+"/ok"); resp.StatusCode != http.StatusOK {
		t.Errorf("after five panics with max_inflight=1: %d", resp.StatusCode)
	}
	programtest.Eventually(t, "the panic is logged", func() bool { return strings.Contains(w.output.String(), "on purpose") })
	programtest.Eventually(t, "all are logged", func() bool { return strings.Count(w.output.String(), "GET /begun - ") == 2 })
	if strings.Contains(w.output.String(), "GET /begun - 200") {
		t.Errorf("a broken response is logged as a success:\n%s", w.output.String())
	}
}

func TestXTimeoutCanOnlyShortenExecTimeout(t *testing.T) {
	t.Parallel()
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		deadline, _ := r.Context().Deadline()
		fmt.Fprint(w, time.Until(deadline).Round(10*time.Minute).Minutes())
	}, "exec_timeout=1h", "write_timeout=20h")
	for value, want := range map[string]string{
		"": "60", "10m": "10", "0s": "60", "-1s": "60", "10h": "60", "soon": "60", "5": "60",
	} {
		if _, body := get(t, w.url, contract.HeaderTimeout, value); body != want {
			t.Errorf("X-Timeout %q: the handler has %s minutes, want %s", value, body, want)
		}
	}
}

// If the body of a rejected request was not read, and the connection was reused, the body
// would be served as the next request.
//
//test:slow
func TestRejectedBodyCannotSmuggleARequest(t *testing.T) {
	t.Parallel()
	const smuggled = "GET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n"
	const last = "GET " + contract.HealthPath + " HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
	b := startBusy(t, echo, "max_queue=0")
	for name, c := range map[string]struct{ header, rest string }{
		"short":   {fmt.Sprint("Content-Length: ", len(smuggled)), smuggled + last},
		"long":    {"Content-Length: 1000000", smuggled},
		"chunked": {"Transfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n%s", len(smuggled), smuggled, last)},
		// The body could come at any later time, so the connection must be closed.
		"short, late":   {"Content-Length: 100", ""},
		"chunked, late": {"Transfer-Encoding: chunked", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := b.dial(t)
			rejected := &client{t, conn, bufio.NewReader(conn)}
			fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: x\r\n%s\r\n\r\n", fromGateway+c.header)
			rejected.want(http.StatusTooManyRequests, "")
			io.WriteString(conn, c.rest)
			rest, err := io.ReadAll(rejected.in)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("the connection stays open")
			}
			if len(rest) > 0 && !bytes.HasPrefix(rest, []byte("HTTP/1.1 200 ")) { // only last can get a 200
				t.Errorf("the body got a response: %q", rest)
			}
		})
	}
}

// An HTTP/1.0 response ends when the connection is closed. Only a reset shows that it is
// incomplete.
func TestAbortedHTTP10ResponseEndsWithAReset(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, "half")
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}, "exec_timeout="+timeout.String())
		c := w.dial(t)
		fmt.Fprint(c, "GET / HTTP/1.0\r\n\r\n")
		response, err := io.ReadAll(c)
		if bytes.Contains(response, []byte(" 504 ")) {
			return false // it expired before the response began
		}
		if err == nil {
			t.Errorf("the response looks complete: %q", response)
		}
		return true
	})
}

// newIdle returns a watchdog whose handler does nothing, a ResponseWriter and a request.
func newIdle(b *testing.B, env ...string) (*Watchdog, *discardWriter, *http.Request) {
	b.Helper()
	cfg, err := FromEnv(append([]string{"port=0", "metrics_port=0", "suppress_lock=true"}, env...), ModeInproc)
	if err != nil {
		b.Fatal(err)
	}
	cfg.Handler = http.NotFoundHandler()
	w, err := New(cfg)
	if err != nil {
		b.Fatal(err)
	}
	w.Stdout, w.Stderr = io.Discard, io.Discard
	if err := w.Listen(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = w.Close() })
	w.chain.Run = func(*call.Call) error { return nil }
	return w, &discardWriter{header: http.Header{}}, httptest.NewRequest(http.MethodGet, "/", nil)
}

type discardWriter struct{ header http.Header }

func (d *discardWriter) Header() http.Header         { return d.header }
func (d *discardWriter) WriteHeader(int)             {}
func (d *discardWriter) Write(p []byte) (int, error) { return len(p), nil }

// BenchmarkAdmit measures the time per request for the limiter, the resource guard,
// deadlines, the log and statistics.
func BenchmarkAdmit(b *testing.B) {
	for name, env := range map[string][]string{
		"no limit":     nil,
		"max_inflight": {"max_inflight=100"},
		"queue":        {"max_inflight=100", "max_queue=100"},
	} {
		b.Run(name, func(b *testing.B) {
			w, out, r := newIdle(b, env...)
			b.ReportAllocs()
			for b.Loop() {
				w.chain.ServeHTTP(out, r)
			}
		})
	}
}

func BenchmarkReject(b *testing.B) {
	w, out, r := newIdle(b, "max_inflight=1")
	reserve(b, w, admission.ClassRegular)
	b.ReportAllocs()
	for b.Loop() {
		w.chain.ServeHTTP(out, r)
	}
}
