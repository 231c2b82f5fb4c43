package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// briefLog prints a short line for what weir run does without --verbose. As a slog.Handler, it prints warnings
// and errors.
type briefLog struct {
	out   io.Writer
	attrs []slog.Attr
}

func (b briefLog) print(text string) {
	text = mask.Secrets(text)
	if strings.ContainsFunc(text, unicode.IsControl) {
		text = strconv.Quote(text)
	}
	fmt.Fprintf(b.out, "weir | %s\n", text)
}

// printEvent prints changes of the replicas.
func (b briefLog) printEvent(e function.Event) {
	switch scaled := e.Reason == function.ReasonScaledUp || e.Reason == function.ReasonScaledDown; {
	case e.Reason == function.ReasonWoken:
		b.print("starting")
	case e.Reason == function.ReasonHibernates:
		b.print(e.Message)
	case scaled && e.To == 0:
		b.print("scaled to zero; the next request starts it again")
	case scaled:
		b.print(fmt.Sprintf("replicas: %d → %d", e.From, e.To))
	}
}

func (b briefLog) printStopping() {
	b.print("stopping; Ctrl-C again does not wait for requests, and kills the program")
}

func (b briefLog) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (b briefLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return briefLog{b.out, slices.Concat(b.attrs, attrs)}
}

func (b briefLog) WithGroup(string) slog.Handler { return b }

func (b briefLog) Handle(_ context.Context, record slog.Record) error {
	text := record.Message
	for _, a := range append(slices.Collect(record.Attrs), b.attrs...) {
		// The provider says why a replica has not started, or has exited and so has no metrics.
		if _, unread := a.Value.Any().(report.ScrapeError); unread || a.Equal(slog.String("reason", string(dispatch.ReasonNotStarted))) {
			return nil
		}
		if a.Key != "function" && a.Key != "event" {
			text += " " + a.String()
		}
	}
	b.print(text)
	return nil
}
