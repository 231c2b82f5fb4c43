package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// verboseUsage describes the flag --verbose.
const verboseUsage = "print the full logs of weir and fwatchdog"

// hasLogSettings reports whether the user has chosen a level or format, and so expects the full log.
func hasLogSettings() bool {
	return os.Getenv("WEIR_LOG_LEVEL") != "" || os.Getenv("WEIR_LOG_FORMAT") != ""
}

// briefLog prints a short line for what weir run and weir up do without --verbose. As a slog.Handler, it prints warnings
// and errors.
type briefLog struct {
	out io.Writer
	// namesFunctions puts the name of a function before what concerns it.
	namesFunctions bool
	// notices begin further messages to print.
	notices []string
	attrs   []slog.Attr
}

// use makes b the log of a server. Call it after setting l.Local.
func (b briefLog) use(l *serverLaunch) {
	l.Log = slog.New(b)
	l.stopping = b.printStopping
	configure := l.Local
	l.Local = func(c *local.Config) {
		configure(c)
		c.Brief = b.printEvent
	}
}

// printAbout prints a text about a function, which is NAME or NAME.NAMESPACE, or "" for none.
func (b briefLog) printAbout(function, text string) {
	if b.namesFunctions && function != "" {
		text = strings.TrimSuffix(function, ".default") + ": " + text
	}
	b.print(text)
}

func (b briefLog) print(text string) {
	text = mask.Secrets(text)
	if strings.ContainsFunc(text, unicode.IsControl) {
		text = strconv.Quote(text)
	}
	fmt.Fprintf(b.out, "weir | %s\n", text)
}

// printEvent prints changes of the replicas.
func (b briefLog) printEvent(ref function.Ref, e function.Event) {
	name := ref.String()
	switch scaled := e.Reason == function.ReasonScaledUp || e.Reason == function.ReasonScaledDown; {
	case e.Reason == function.ReasonWoken:
		b.printAbout(name, "starting")
	case e.Reason == function.ReasonHibernates:
		b.printAbout(name, e.Message)
	case scaled && e.To == 0:
		b.printAbout(name, "scaled to zero; the next request starts it again")
	case scaled:
		b.printAbout(name, fmt.Sprintf("replicas: %d → %d", e.From, e.To))
	}
}

func (b briefLog) printStopping() {
	b.print("stopping; Ctrl-C again does not wait for requests, and kills the program")
}

func (b briefLog) Enabled(_ context.Context, level slog.Level) bool {
	if len(b.notices) > 0 {
		return level >= slog.LevelInfo
	}
	return level >= slog.LevelWarn
}

func (b briefLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	b.attrs = slices.Concat(b.attrs, attrs)
	return b
}

func (b briefLog) WithGroup(string) slog.Handler { return b }

func (b briefLog) Handle(_ context.Context, record slog.Record) error {
	text := record.Message
	isNotice := slices.ContainsFunc(b.notices, func(start string) bool { return strings.HasPrefix(text, start) })
	if record.Level < slog.LevelWarn && !isNotice {
		return nil
	}
	name := ""
	for _, a := range append(slices.Collect(record.Attrs), b.attrs...) {
		// The provider says why a replica has not started, or has exited and so has no metrics.
		if _, unread := a.Value.Any().(report.ScrapeError); unread || a.Equal(slog.String("reason", string(dispatch.ReasonNotStarted))) {
			return nil
		}
		if a.Key == "function" {
			name = a.Value.String()
		} else if a.Key != "event" {
			text += " " + a.String()
		}
	}
	b.printAbout(name, text)
	return nil
}
