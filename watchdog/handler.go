package watchdog

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/fork"
)

// runner passes an admitted request to the handler. exec and write are deadlines; zero
// means no deadline. Only exec applies to event streams. A runner also ends when the context
// of r does. The errors are those of the packages fork and proxy.
type runner func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error

// newRunner returns the runner of a mode other than http.
func (w *Watchdog) newRunner() (runner, error) {
	switch w.cfg.Mode {
	case ModeStreaming, ModeSerializing, ModeClassic:
		return w.forkRunner(), nil
	case ModeStatic:
		if _, err := os.Stat(w.cfg.StaticPath); err != nil {
			w.log.errorf("static_path: %v: all requests get a 404 response until it exists", err)
		}
		return static(w.cfg.StaticPath, w.cfg.StaticListing), nil
	case ModeInproc:
		if w.cfg.Handler == nil {
			return nil, errors.New("mode inproc: Config.Handler is nil")
		}
		return inproc(w.cfg.Handler), nil
	}
	return nil, fmt.Errorf("unknown mode %q", w.cfg.Mode)
}

// forks reports whether each request has a process of its own.
func (c *Config) forks() bool {
	return c.Mode == ModeStreaming || c.Mode == ModeSerializing || c.Mode == ModeClassic
}

// maxBuffered is the maximum size of a body that is buffered in memory.
func (c *Config) maxBuffered() int64 {
	if c.MaxBody > 0 {
		return c.MaxBody
	}
	return DefaultBufferedBody
}

func (w *Watchdog) forkRunner() runner {
	h := &fork.Handler{
		Mode:           map[Mode]fork.Mode{ModeStreaming: fork.Streaming, ModeSerializing: fork.Serializing, ModeClassic: fork.Classic}[w.cfg.Mode],
		Reaper:         w.reaper,
		Command:        w.cfg.Command,
		Environ:        w.cfg.Environ,
		ContentType:    w.cfg.ContentType,
		CGIHeaders:     w.cfg.CGIHeaders,
		MaxBuffered:    w.cfg.maxBuffered(),
		MaxBody:        w.cfg.MaxBody,
		Stderr:         w.output.lines("stderr", w.stderr),
		PrefixLogs:     w.output.prefix,
		LogBufferSize:  w.cfg.LogBufferSize,
		Log:            w.log.timestamped(slog.LevelInfo),
		ErrorLog:       w.log.timestamped(slog.LevelError),
		Debug:          w.output.lines("stdout", w.stdout),
		CombineOutput:  w.cfg.CombineOutput,
		WriteDebug:     w.cfg.WriteDebug,
		DebugHeaders:   w.cfg.DebugHeaders,
		MarshalRequest: w.cfg.MarshalRequest,
		KillGrace:      w.cfg.KillGrace,
		Lingering:      holdSlot,
		Logf:           w.log.warnf,
		Examine:        modeHint(w.log),
	}
	h.Memory.Free = w.newFreeMemory()
	eventStream := isEventStream(w.cfg.ContentType)
	deadline := func(rw http.ResponseWriter, exec, write time.Time) time.Time {
		if eventStream {
			_ = http.NewResponseController(rw).SetWriteDeadline(exec)
			return exec
		}
		return wait.Earlier(exec, write)
	}
	h.Turns = w.resources.turns
	h.Paused = func(rw http.ResponseWriter, r *http.Request, paused bool) time.Time {
		c := clockOf(rw)
		if c == nil { // the request for ready_path has its deadline in its context
			return time.Time{}
		}
		if paused {
			return c.freeze()
		}
		exec, write, d := c.thaw(r)
		w.admission.AddWait(&c.response.ticket, admission.Pause, d)
		return deadline(rw, exec, write)
	}
	run := func(rw http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		err := h.Serve(rw, r, deadline(rw, exec, write))
		if exit, ok := errors.AsType[*fork.ExitError](err); ok && exit.LongOutput != nil {
			w.response(rw).writeLongFailure(exit)
			return nil
		}
		return err
	}
	if w.cfg.refuseServers {
		return w.refuseServers(h, run)
	}
	return run
}

// writeLongFailure sends the response that fail sends for exit, without a copy of the output.
func (w *response) writeLongFailure(exit *fork.ExitError) {
	defer exit.LongOutput.Close()
	w.fromHandler, w.reason = false, exit.Text
	h := w.Header()
	h["Content-Type"], h[contract.HeaderInternal] = textPlain, internalWatchdog
	h.Set("Content-Length", strconv.FormatInt(int64(len(exit.Text))+1+exit.LongOutput.Size(), 10))
	h.Set(contract.HeaderDuration, strconv.FormatFloat(time.Since(w.ticket.Start).Seconds(), 'f', 6, 64))
	w.WriteHeader(http.StatusInternalServerError)
	_, _ = fmt.Fprintln(w, exit.Text)
	_, _ = exit.LongOutput.WriteTo(w)
}
