package cli

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestLogsKeepSecrets(t *testing.T) {
	var out strings.Builder
	for _, h := range []slog.Handler{secretMaskingHandler{slog.NewTextHandler(&out, nil)}, briefLog{out: &out}} {
		out.Reset()
		slog.New(h).With("url", "nats://u:hunter2@h").Warn("app --key hunter2", "pods", 2, "error", errors.New(`Get "/?token=hunter2": EOF`))
		if log := out.String(); strings.Contains(log, "hunter2") || strings.Count(log, "…") != 3 || !strings.Contains(log, "pods=2") {
			t.Error(log)
		}
	}
}
