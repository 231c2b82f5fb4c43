package embedded

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// serverLog receives the warnings and errors of the server.
type serverLog struct {
	log *slog.Logger
	// cannotWrite is set when a stream or the server has stopped writing. The server reports this
	// only in its log.
	cannotWrite atomic.Bool

	mu    sync.Mutex
	lines []string
	// failure is the line that has set cannotWrite.
	failure string
}

const maxLogLines = 8

func (l *serverLog) write(level slog.Level, format string, args []any) {
	text := natserr.WithoutIDs(fmt.Sprintf(format, args...))
	if strings.HasPrefix(text, "Maximum payloads over") { // users have no such setting, and weir's own allow this size
		level = slog.LevelDebug
	}
	l.log.Log(context.Background(), level, "NATS server", "text", text)
	if level < slog.LevelWarn {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, failure := range []string{"critical write error", "Critical write error", "will be DISABLED", "disabling JetStream"} {
		if strings.Contains(text, failure) && !l.cannotWrite.Swap(true) {
			l.failure = text
		}
	}
	if len(l.lines) < maxLogLines {
		l.lines = append(l.lines, text)
	}
}

func (l *serverLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = nil
	l.failure = ""
	l.cannotWrite.Store(false)
}

// writeError returns the end of the line that has reported a failed write, which has the error of the operating system.
func (l *serverLog) writeError() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	parts := strings.Split(l.failure, ": ")
	return cmp.Or(parts[len(parts)-1], "see the log")
}

func (l *serverLog) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines) == 0 {
		return "the server logged nothing"
	}
	return strings.Join(l.lines, "; ")
}

func (l *serverLog) Noticef(format string, args ...any) { l.write(slog.LevelDebug, format, args) }
func (l *serverLog) Debugf(format string, args ...any)  {}
func (l *serverLog) Tracef(format string, args ...any)  {}
func (l *serverLog) Warnf(format string, args ...any)   { l.write(slog.LevelWarn, format, args) }
func (l *serverLog) Errorf(format string, args ...any)  { l.write(slog.LevelError, format, args) }
func (l *serverLog) Fatalf(format string, args ...any)  { l.write(slog.LevelError, format, args) }
