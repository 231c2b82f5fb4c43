package cli

import (
	"context"
	"log/slog"

	"github.com/weir-run/weir/internal/base/mask"
)

// secretMaskingHandler masks the secrets in the messages, strings and errors of a log. ReplaceAttr would slow down every line.
type secretMaskingHandler struct{ slog.Handler }

func (m secretMaskingHandler) Handle(ctx context.Context, record slog.Record) error {
	record.Message = mask.Secrets(record.Message)
	hasSecret := false
	record.Attrs(func(a slog.Attr) bool {
		_, hasSecret = maskAttr(a)
		return !hasSecret
	})
	if !hasSecret {
		return m.Handler.Handle(ctx, record)
	}
	masked := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	record.Attrs(func(a slog.Attr) bool {
		a, _ = maskAttr(a)
		masked.AddAttrs(a)
		return true
	})
	return m.Handler.Handle(ctx, masked)
}

func (m secretMaskingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	masked := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		masked[i], _ = maskAttr(a)
	}
	return secretMaskingHandler{m.Handler.WithAttrs(masked)}
}

func (m secretMaskingHandler) WithGroup(name string) slog.Handler {
	return secretMaskingHandler{m.Handler.WithGroup(name)}
}

func maskAttr(a slog.Attr) (_ slog.Attr, changed bool) {
	switch a.Value.Kind() {
	case slog.KindString:
	case slog.KindAny:
		if _, ok := a.Value.Any().(error); !ok {
			return a, false
		}
	default:
		return a, false
	}
	text := a.Value.String()
	if masked := mask.Secrets(text); masked != text {
		return slog.String(a.Key, masked), true
	}
	return a, false
}
