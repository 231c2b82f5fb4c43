package handler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/test/support/programtest"
)

// With BROKEN set, the test's program is a server, which fails to start while that file exists.
func TestMain(m *testing.M) {
	broken := os.Getenv("BROKEN")
	if broken == "" {
		os.Exit(m.Run())
	}
	if _, err := os.Stat(broken); err == nil {
		os.Exit(3)
	}
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
}

// supervised records the changes of a Supervisor.
type supervised struct {
	*Supervisor
	mu      sync.Mutex
	changes []StateChange
}

func supervise(t *testing.T, cfg Config) (*supervised, <-chan error) {
	s := &supervised{}
	cfg.FindPort, cfg.IdleGrace, cfg.Logf, cfg.Draining = true, programtest.WaitTimeout, t.Logf, func() bool { return false }
	cfg.Reaper, cfg.Proxy = process.NewReaper(false), proxy.NewWithoutAddress()
	t.Cleanup(cfg.Reaper.Close)
	t.Cleanup(cfg.Proxy.Close)
	if cfg.CopyOutput == nil {
		cfg.CopyOutput = func(_ string, from *os.File) { _, _ = io.Copy(io.Discard, from) }
	}
	cfg.OnEvent = func(e Event) {
		if c, ok := e.(StateChange); ok {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.changes = append(s.changes, c)
		}
	}
	s.Supervisor = New(cfg)
	t.Cleanup(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		t.Logf("changes: %+v", s.changes)
	})
	return s, s.Start()
}

// wantStates checks that the changes lead from Starting through want.
func (s *supervised) wantStates(t *testing.T, want ...State) {
	t.Helper()
	var from, to []State
	for _, c := range s.changes {
		from, to = append(from, c.From), append(to, c.To)
	}
	if !slices.Equal(to, want) || !slices.Equal(from, append([]State{Starting}, want[:len(want)-1]...)) {
		t.Errorf("the changes are %+v, want the states %v", s.changes, want)
	}
}

// request does what the watchdog does for a request, except for EndRequest.
func (s *supervised) request(ctx context.Context) error {
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	if s.BeginRequest(r); s.BlocksRequests() {
		done, result := s.RequestStart()
		select {
		case <-done:
		case <-ctx.Done():
		}
		if err := cmp.Or(ctx.Err(), result()); err != nil {
			return err
		}
	}
	return s.Serve(recorder{httptest.NewRecorder()}, r, time.Time{}, time.Time{})
}

func TestEachChangeIsReported(t *testing.T) {
	t.Parallel()
	broken := filepath.Join(t.TempDir(), "broken")
	s, _ := supervise(t, Config{Command: os.Args[:1], Environ: []string{"BROKEN=" + broken}, IdleTimeout: time.Millisecond})
	programtest.Eventually(t, "the handler sleeps", func() bool { return s.State() == Asleep })
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.request(t.Context()); !errors.Is(err, ErrWakeFailed) {
		t.Errorf("a request to a broken handler returned %v, want ErrWakeFailed", err)
	}
	if err := errors.Join(os.Remove(broken), s.request(t.Context())); err != nil {
		t.Errorf("a request to the repaired handler failed: %v", err)
	}
	s.Stop(programtest.WaitTimeout)
	s.wantStates(t, Serving, Stopping, Asleep, Waking, Stopping, Asleep, Waking, Serving, Stopping, Exited)
}

func TestExitIsFinal(t *testing.T) {
	t.Parallel()
	s, exit := supervise(t, Config{Command: []string{"/bin/sh", "-c", "exit 7"}})
	if err, want := <-exit, (&ExitError{Code: 7, Text: "exit status 7"}); fmt.Sprint(err) != want.Error() {
		t.Errorf("the handler ended with %v, want %v", err, want)
	}
	if err := s.request(t.Context()); !errors.Is(err, proxy.ErrUnreachable) {
		t.Errorf("a request returned %v, want ErrUnreachable", err)
	}
	s.Stop(0)
	s.wantStates(t, Exited)
}

// The output that a handler has written before it exits may take longer to copy than the handler to exit.
func TestLastOutputIsCopiedBeforeTheEnd(t *testing.T) {
	t.Parallel()
	const copying = 100 * time.Millisecond
	stopping := make(chan struct{})
	s, exit := supervise(t, Config{Command: []string{"/bin/sh", "-c", "true"}, CopyOutput: func(string, *os.File) { <-stopping }})
	<-exit
	begin := time.Now()
	time.AfterFunc(copying, func() { close(stopping) })
	s.Stop(0)
	if waited := time.Since(begin); waited < copying {
		t.Errorf("the handler counted as stopped after %v, while its output was copied", waited)
	}
}

// recorder is a Response.
type recorder struct{ *httptest.ResponseRecorder }

func (r recorder) ResponseStarted() bool       { return r.Body.Len() > 0 }
func (recorder) RecordProgress()               {}
func (recorder) RecordStartWait(time.Duration) {}
