package kube

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

// logBuffer is a log whose lines can be searched.
type logBuffer struct{ programtest.Log }

func (l *logBuffer) all() []string {
	return strings.Split(strings.TrimSuffix(l.String(), "\n"), "\n")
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
