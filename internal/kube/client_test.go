package kube

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// logBuffer is a log that can be read while it is written.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Split(strings.TrimSuffix(l.text.String(), "\n"), "\n")
}

// matching returns the lines that contain all parts.
func (l *logBuffer) matching(parts ...string) (found []string) {
next:
	for _, line := range l.all() {
		for _, part := range parts {
			if !strings.Contains(line, part) {
				continue next
			}
		}
		found = append(found, line)
	}
	return found
}

var (
	podResource    = schema.GroupResource{Resource: "pods"}
	errDenied      = apierrors.NewForbidden(podResource, "", errors.New(`user "system:serviceaccount:ns:weir" cannot list resource "pods"`))
	errUnreachable = fmt.Errorf("dial tcp: %w", syscall.ECONNREFUSED)
)

func TestBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b backoff
		for _, most := range []time.Duration{300, 600, 1200, 2400, 4800, 7500, 7500, 7500} {
			start := time.Now()
			if !b.wait(t.Context()) {
				t.Fatal("returned false")
			}
			if took, most := time.Since(start), most*time.Millisecond; took < most*2/3 || took > most {
				t.Errorf("waited %v, expected %v to %v", took, most*2/3, most)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if start := time.Now(); b.wait(ctx) || time.Since(start) > 0 {
			t.Error("waited although the context was done")
		}
	})
}

// Without a valid configuration weir logs the reason once, keeps running, and
// returns ErrUnavailable.
func TestNoKubeconfig(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	missing := filepath.Join(t.TempDir(), "missing")
	for kubeconfig, want := range map[string]string{"": "set WEIR_KUBECONFIG", missing: missing} {
		var log logBuffer
		p, err := New(Config{Log: slog.New(slog.NewTextHandler(&log, nil)), Kubeconfig: kubeconfig, Namespace: "ns", Identity: "weir-0", Peers: "a=b"})
		must(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- p.Run(ctx, fleet.New(fleet.Config{})) }()
		eventually(t, "a log line", func() bool { return len(log.matching("no access to Kubernetes", want)) > 0 })
		ref := function.Ref{Name: "f", Namespace: "ns"}
		for what, err := range map[string]error{
			"Wake": p.Wake(t.Context(), ref, 1), "Scale": p.Scale(t.Context(), ref, 1, ""), "ProtectPods": p.ProtectPods(t.Context(), ref, nil),
		} {
			if err == nil || !strings.Contains(err.Error(), function.ErrUnavailable.Error()) {
				t.Errorf("%s: %v, expected %v", what, err, function.ErrUnavailable)
			}
		}
		p.Event(ref, function.Event{Reason: "X", Message: "y"})
		if p.IsLeader() || len(p.Peers()) != 0 {
			t.Error("it is the leader or has peers")
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if n := len(log.matching("level=WARN")); n != 1 {
			t.Errorf("%d warnings:\n%s", n, strings.Join(log.all(), "\n"))
		}
	}
}

// The API server gets at most 50 changes of replicas a second after a burst of 200,
// even if weir wakes thousands of functions.
func TestWriteRateLimit(t *testing.T) {
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	text := "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{name: c, cluster: {server: \"http://127.0.0.1:1\"}}]\n" +
		"contexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u}]\n"
	must(t, os.WriteFile(kubeconfig, []byte(text), 0o600))
	synctest.Test(t, func(t *testing.T) { // no time passes between two requests
		p, err := New(Config{Kubeconfig: kubeconfig, Namespace: "ns", Identity: "weir-0"})
		must(t, err)
		a, err := p.clients()
		must(t, err)
		defer a.close()
		limiter, allowed := a.scaling.RESTClient().GetRateLimiter(), 0
		for range 10_000 {
			if limiter.TryAccept() {
				allowed++
			}
		}
		if allowed != 200 || limiter.QPS() != 50 {
			t.Errorf("%d requests at once, then %v a second", allowed, limiter.QPS())
		}
		if background := a.background.RESTClient().GetRateLimiter(); !background.TryAccept() {
			t.Error("Events wait for changes of replicas")
		}
	})
}
