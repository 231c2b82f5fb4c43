package client

import (
	"context"
	"log/slog"
	"sync"

	"k8s.io/klog/v2"
)

var redirectOnce sync.Once

// RedirectKlog writes client-go's log lines at level debug, because weir logs the
// important problems itself. klog's logger is global and must not change while in use.
func RedirectKlog(log *slog.Logger) {
	redirectOnce.Do(func() { klog.SetSlogLogger(slog.New(debugHandler{log.Handler()})) })
}

// debugHandler changes the level of every record to debug.
type debugHandler struct{ slog.Handler }

// Enabled leaves out the levels below debug, at which client-go logs whole bodies, including those of Secrets.
func (d debugHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelDebug && d.Handler.Enabled(ctx, slog.LevelDebug)
}

func (d debugHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = slog.LevelDebug
	if !d.Handler.Enabled(ctx, r.Level) {
		return nil // klog logs errors without calling Enabled
	}
	return d.Handler.Handle(ctx, r)
}

func (d debugHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return debugHandler{d.Handler.WithAttrs(attrs)}
}

func (d debugHandler) WithGroup(name string) slog.Handler {
	return debugHandler{d.Handler.WithGroup(name)}
}
