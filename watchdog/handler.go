package watchdog

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/fwatchdog/fork"
	"github.com/weir-run/weir/internal/fwatchdog/static"
)

// newRunner returns the Runner of the mode.
func (w *Watchdog) newRunner() (call.Runner, error) {
	switch w.cfg.Mode {
	case ModeHTTP:
		return w.httpRunner()
	case ModeStreaming, ModeSerializing, ModeClassic:
		return call.ForkRunner(w.newForkHandler()), nil
	case ModeStatic:
		if _, err := os.Stat(w.cfg.StaticPath); err != nil {
			w.log.errorf("static_path: %v: all requests get a 404 response until it exists", err)
		}
		return call.StaticFileRunner(static.Handler(w.cfg.StaticPath, w.cfg.StaticListing)), nil
	case ModeInproc:
		if w.cfg.Handler == nil {
			return nil, errors.New("mode inproc: Config.Handler is nil")
		}
		return call.InProcessRunner(w.cfg.Handler), nil
	}
	return nil, fmt.Errorf("unknown mode %q", w.cfg.Mode)
}

// forksPerRequest reports whether each request has a process of its own.
func (c *Config) forksPerRequest() bool {
	return c.Mode == ModeStreaming || c.Mode == ModeSerializing || c.Mode == ModeClassic
}

// maxBufferedBodySize is the maximum size of a body that is buffered in memory.
func (c *Config) maxBufferedBodySize() int64 {
	if c.MaxBody > 0 {
		return c.MaxBody
	}
	return DefaultBufferedBody
}

func (w *Watchdog) newForkHandler() *fork.Handler {
	h := &fork.Handler{
		Mode:           map[Mode]fork.Mode{ModeStreaming: fork.Streaming, ModeSerializing: fork.Serializing, ModeClassic: fork.Classic}[w.cfg.Mode],
		Reaper:         w.reaper,
		Command:        w.cfg.Command,
		Environ:        w.cfg.Environ,
		ContentType:    w.cfg.ContentType,
		CGIHeaders:     w.cfg.CGIHeaders,
		CGI:            w.cfg.CGIResponse,
		MaxBuffered:    w.cfg.maxBufferedBodySize(),
		MaxBody:        w.cfg.MaxBody,
		Stderr:         w.logOutput.lineWriter("stderr", w.stderr),
		PrefixLogs:     w.logOutput.prefix,
		LogBufferSize:  w.cfg.LogBufferSize,
		Log:            w.log.timestampedLineWriter(slog.LevelInfo),
		ErrorLog:       w.log.timestampedLineWriter(slog.LevelError),
		Debug:          w.logOutput.lineWriter("stdout", w.stdout),
		CombineOutput:  w.cfg.CombineOutput,
		WriteDebug:     w.cfg.WriteDebug,
		DebugHeaders:   w.cfg.DebugHeaders,
		MarshalRequest: w.cfg.MarshalRequest,
		KillGrace:      w.cfg.KillGrace,
		Turns:          w.resources.turns,
		Logf:           w.log.warnf,
		Examine:        newWrongModeDetector(w.log),
	}
	h.Memory.Free = w.cfg.newFreeMemoryFunc()
	h.OnWork = func(jobs, abandoned bool) {
		w.resources.SetLastingWork(jobs || abandoned)
		if w.cfg.replica && w.cfg.AwakeWhileBusy {
			w.reportScriptWork(jobs, abandoned)
		}
	}
	if w.OwnsProcess {
		w.resources.ScriptUse = newScriptMeter()
	}
	if w.cfg.refuseServers {
		failRequestsIfProgramIsServer(h)
	}
	return h
}
