package watchdog

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestDefaultsDoNotUndercutTimeoutsThatAreSet(t *testing.T) {
	const s, m = 30 * time.Second, 10 * time.Minute
	type limits struct{ read, write, exec, silence, uploadSilence, queue, shutdown time.Duration }
	for _, c := range []struct {
		variable string
		assign   func(*Config) // has the same effect
		want     limits
	}{
		{"exec_timeout=", func(*Config) {}, limits{0, 0, 0, s, s, s, s}},
		{"exec_timeout=30s", nil, limits{0, 0, s, 0, 0, s, s}},
		{"write_timeout=30s", nil, limits{0, s, 0, s, 0, s, s}},
		{"read_timeout=30s", nil, limits{s, 0, 0, s, 0, s, s}},
		{"exec_timeout=10m", func(c *Config) { c.ExecTimeout = m }, limits{0, 0, m, 0, 0, m, m}},
		{"exec_timeout=0", func(c *Config) { c.ExecTimeout = 0 }, limits{0, 0, 0, 0, 0, 0, s}},
		{"write_timeout=10m", func(c *Config) { c.WriteTimeout = m }, limits{0, m, 0, m, 0, m, m}},
		{"read_timeout=10m", func(c *Config) { c.ReadTimeout = m }, limits{m, 0, 0, s, 0, m, m}},
		{"client_timeout=10m", func(c *Config) { c.ClientTimeout = m }, limits{0, 0, 0, s, 0, s, s}},
	} {
		configs := []Config{mustConfig(t, ModeStatic, c.variable)}
		if c.assign != nil {
			configs = append(configs, DefaultConfig(ModeStatic), mustConfig(t, ModeStatic))
			c.assign(&configs[1])
			c.assign(&configs[2])
		}
		for i, cfg := range configs {
			w, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			l := w.timeouts
			if got := (limits{l.Read, l.Write, l.Exec, l.Silence.Value, l.UploadSilence.Value, w.cfg.QueueTimeout, w.cfg.ShutdownTimeout}); got != c.want {
				t.Errorf("%s, Config %d: %v, want %v", c.variable, i, got, c.want)
			}
		}
	}
}

// pacedScript reads its input. Then it writes X-Lines lines, each after X-Pause seconds.
const pacedScript = `cat >/dev/null; i=0; while [ $i -lt $Http_X_Lines ]; do sleep $Http_X_Pause; echo line; i=$((i+1)); done`

// paced does the same as pacedScript.
func paced(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	lines, _ := strconv.Atoi(r.Header.Get("X-Lines"))
	pause, _ := time.ParseDuration(r.Header.Get("X-Pause") + "s")
	for range lines {
		select {
		case <-time.After(pause):
		case <-r.Context().Done():
			return
		}
		_, _ = io.WriteString(w, "line\n")
		_ = http.NewResponseController(w).Flush()
	}
}

// startPaced starts a watchdog whose timeouts have the default d instead of 30 s.
func startPaced(t *testing.T, mode Mode, d time.Duration, env ...string) *instance {
	t.Helper()
	env = append(env, "port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR="+t.TempDir(), "PATH=/bin:/usr/bin")
	if mode == ModeHTTP {
		upstream := httptest.NewServer(http.HandlerFunc(paced))
		t.Cleanup(upstream.Close)
		env = append(env, "upstream_url="+upstream.URL)
	} else {
		env = append(env, "fprocess=sh -c '"+pacedScript+"'")
	}
	cfg, err := FromEnv(env, mode)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Handler = http.HandlerFunc(paced)
	for field, unset := range map[*time.Duration]*defaultedTimeout{
		&cfg.ReadTimeout: &cfg.unset.read, &cfg.WriteTimeout: &cfg.unset.write, &cfg.ExecTimeout: &cfg.unset.exec,
	} {
		if unset.valid && *field > 0 {
			*field, unset.value = d, d
		}
	}
	return start(t, cfg)
}

// pacedRequest asks for lines that are pause apart. Its body has 10 bytes, of which it sends
// the first upload, each after pause. The result is "STATUS BODY", or ends in an error.
func (i *instance) pacedRequest(lines int, pause time.Duration, upload int, header string) (string, http.Header) {
	conn, err := net.Dial("tcp", strings.TrimPrefix(i.url, "http://"))
	if err != nil {
		return err.Error(), nil
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	if upload > 0 {
		header += "Content-Length: 10\r\n"
	}
	fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: x\r\nX-Lines: %d\r\nX-Pause: %f\r\n%s\r\n", lines, pause.Seconds(), header)
	for range upload {
		time.Sleep(pause)
		fmt.Fprint(conn, "x")
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err.Error(), nil
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		body = append(body, err.Error()...)
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, body), resp.Header
}

//test:slow
func TestTimeoutsInEveryMode(t *testing.T) {
	t.Parallel()
	const async = contract.HeaderAsyncTimeout + ": 1h\r\n"
	for _, c := range []struct {
		name, env, header string
		// pause is in fifths of the default, which is also the value of $d.
		lines, pause, upload int
		exceeded             string // "" if the request succeeds
	}{
		{name: "flowing response", lines: 30, pause: 1},
		{name: "flowing upload", pause: 1, upload: 10},
		{name: "silent handler", lines: 1, pause: 1000, exceeded: "_timeout of $d exceeded: no data"},
		{name: "silent client", pause: 1, upload: 1, exceeded: "read_timeout of $d exceeded: no data"},
		{name: "X-Timeout lifts nothing", header: "X-Timeout: 1h\r\n", lines: 1, pause: 1000, exceeded: "_timeout of $d exceeded: no data"},
		{name: "long exec_timeout", env: "exec_timeout=10m", lines: 1, pause: 8},
		{name: "long write_timeout", env: "write_timeout=10m", lines: 1, pause: 8},
		{name: "long read_timeout", env: "read_timeout=10m", pause: 1, upload: 10},
		{name: "exec_timeout", env: "exec_timeout=$d", lines: 1000, pause: 1, exceeded: "exec_timeout of $d exceeded"},
		{name: "write_timeout", env: "write_timeout=$d", lines: 1000, pause: 1, exceeded: "write_timeout of $d exceeded"},
		{name: "read_timeout", env: "read_timeout=$d", pause: 1, upload: 1, exceeded: "read_timeout of $d exceeded"},
		{name: "client_timeout", env: "client_timeout=$d", pause: 1, upload: 1, exceeded: "client_timeout of $d exceeded"},
		{name: "async", header: async, lines: 1, pause: 8},
		{name: "async with exec_timeout", env: "exec_timeout=$d", header: async, lines: 1, pause: 1000, exceeded: "exec_timeout of $d exceeded"},
		{name: "async with X-Timeout", header: async + "X-Timeout: $d\r\n", lines: 1, pause: 1000, exceeded: "X-Timeout of $d exceeded"},
		{name: "async too long", header: contract.HeaderAsyncTimeout + ": $d\r\n", lines: 1, pause: 1000, exceeded: "WEIR_ASYNC_MAX_TIME of $d exceeded"},
	} {
		for _, mode := range []Mode{ModeHTTP, ModeStreaming, ModeSerializing, ModeClassic, ModeInproc} {
			if mode == ModeInproc && c.upload > 0 && c.env != "" && c.exceeded != "" {
				continue // the handler gets the error of its read, and decides on the response
			}
			t.Run(c.name+"/"+string(mode), func(t *testing.T) {
				t.Parallel()
				programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
					expand := strings.NewReplacer("$d", d.String()).Replace
					w := startPaced(t, mode, d, strings.Fields(expand(c.env))...)
					got, header := w.pacedRequest(c.lines, time.Duration(c.pause)*d/5, c.upload, expand(c.header))
					t.Logf("%v: %q", d, got)
					if c.exceeded == "" {
						return got == "200 "+strings.Repeat("line\n", c.lines)
					}
					exceeded, named := expand(c.exceeded), header.Get(contract.HeaderTimeoutExceeded)
					want := "504 " + named + "\n"
					switch {
					case strings.HasPrefix(got, "200 line") && strings.HasSuffix(got, "unexpected EOF"):
						want, named = got, exceeded
					case c.upload > 0:
						want = "408 " + named + "\n"
					case mode == ModeClassic:
						want = "408 Killed process.\n"
					}
					if got != want || !strings.Contains(named, exceeded) {
						return false
					}
					programtest.Eventually(t, "the log has "+exceeded, func() bool { return strings.Contains(w.output.String(), exceeded) })
					return true
				})
			})
		}
	}
}

// A client that stops reading loses its slot after client_timeout, not after a multiple of it.
//
//test:slow
func TestClientTimeoutIsOnTime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "long"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(dir, "long"), 1<<30); err != nil {
		t.Fatal(err)
	}
	for _, mode := range []Mode{ModeStatic, ModeStreaming} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
				d *= 4 // the kernel goes on accepting data for some time
				cfg, err := FromEnv([]string{"port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR=" + t.TempDir(),
					"fprocess=/bin/cat /dev/zero", "static_path=" + dir, "client_timeout=" + d.String()}, mode)
				if err != nil {
					t.Fatal(err)
				}
				w := start(t, cfg)
				conn, err := net.Dial("tcp", strings.TrimPrefix(w.url, "http://"))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				begin := time.Now()
				fmt.Fprint(conn, "GET /long HTTP/1.1\r\nHost: x\r\n\r\n")
				want := fmt.Sprintf("client_timeout of %s exceeded", d)
				programtest.Eventually(t, "the log has "+want, func() bool { return strings.Contains(w.output.String(), want) })
				took := time.Since(begin)
				t.Logf("client_timeout=%v: %v", d, took)
				return took >= d && took < 2*d
			})
		})
	}
}

// A client that reads its response need not send anything.
func TestOpenUploadDoesNotEndAFlowingResponse(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
		w := startPaced(t, ModeStreaming, d, "client_timeout="+d.String(),
			"WATCHDOG_FPROCESS=sh -c '"+strings.TrimPrefix(pacedScript, "cat >/dev/null;")+"'")
		got, _ := w.pacedRequest(10, d/5, 1, "")
		t.Logf("%v: %q", d, got)
		return got == "200 "+strings.Repeat("line\n", 10)
	})
}

func TestSilenceEndsAStreamOfHTTP2(t *testing.T) {
	t.Parallel()
	if !httpserver.HasHTTP2 {
		t.Skip("this build has no HTTP/2")
	}
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	programtest.WithGrowingTimeout(t, func(d time.Duration) bool {
		w := startPaced(t, ModeHTTP, d)
		request := func(pause time.Duration) string {
			r, _ := http.NewRequest(http.MethodGet, w.url, nil)
			r.Header = http.Header{"X-Lines": {"10"}, "X-Pause": {fmt.Sprintf("%f", pause.Seconds())}}
			resp, err := transport.RoundTrip(r)
			if err != nil {
				return err.Error()
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return fmt.Sprintf("%d %s", resp.StatusCode, body)
		}
		flowing, silent := request(d/5), request(time.Hour)
		t.Logf("%v: %q, %q", d, flowing, silent)
		return flowing == "200 "+strings.Repeat("line\n", 10) && strings.HasPrefix(silent, "504 exec_timeout of "+d.String())
	})
}

// The context of the request has ended with its client, so the limit needs another way to the script.
func TestSilenceEndsAScriptWithoutClient(t *testing.T) {
	t.Parallel()
	w := startPaced(t, ModeStreaming, time.Second)
	timedOut := func() bool { return strings.Contains(w.output.String(), " 504 ") }
	conn, err := net.Dial("tcp", strings.TrimPrefix(w.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: a\r\nX-Lines: 1\r\nX-Pause: 3600\r\n\r\n")
	programtest.Eventually(t, "the script has started", func() bool { return w.reaper.AnyRunning() || timedOut() })
	conn.Close()
	programtest.Eventually(t, "the script has timed out", timedOut)
}
