package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/signal"
	"syscall"

	"github.com/weir-run/weir/internal/base/logs"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/host/process"
)

// serverLaunch is the start of a server. runWithConfigAndLog sets config and the log; a command sets the other fields and calls serve.
type serverLaunch struct {
	server.Options
	config *server.Config
	// started, if not nil, runs beside the server. Its context is done when the shutdown begins.
	started func(context.Context, *server.Server)
	// stopping, if not nil, is called at the first signal to stop.
	stopping func()
	// reloading, if not nil, is called at HUP, before the server reloads.
	reloading func()
	// hangupStops makes HUP mean that the terminal was closed, not that a file has changed.
	hangupStops bool
}

// runWithConfigAndLog runs a command that has settings and logs to stderr. values replace variables of the environment.
// An error becomes the last line of the log.
func runWithConfigAndLog(o server.Options, values map[string]string, run func(*serverLaunch) error) error {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // otherwise a closed log pipe would stop the program
	o.Output = logs.New(os.Stderr)
	l, env := &serverLaunch{Options: o}, settings.ParseEnviron(os.Environ())
	maps.Copy(env, values)
	err := l.loadConfigAndLogger(env)
	if err == nil {
		err = run(l)
	}
	if err != nil {
		fmt.Fprintf(o.Output, "weir %s: %s\n", o.Version, mask.Secrets(err.Error()))
		err = &exitError{code: 1}
	}
	_ = o.Output.Close() // the log is closed, so the error cannot be reported
	return err
}

// loadConfigAndLogger reads the settings, and creates the logger that they describe.
func (l *serverLaunch) loadConfigAndLogger(env map[string]string) (err error) {
	l.config, err = server.ReadConfig(env)
	if err != nil {
		return fmt.Errorf("invalid settings:\n%w", err)
	}
	options := &slog.HandlerOptions{Level: l.config.LogLevel}
	log := slog.New(slog.NewTextHandler(l.Output, options))
	if l.config.LogFormat == "json" {
		log = slog.New(slog.NewJSONHandler(l.Output, options))
	}
	log = slog.New(secretMaskingHandler{log.Handler()})
	l.Log = log
	l.Output.OnDropped = func(lines uint64) { log.Warn("log lines dropped: nobody has read stderr", "lines", lines) }
	for name, meant := range settings.UnknownVariables(l.config, server.EnvPrefix, env) {
		if isClientVariable(name) {
			continue
		}
		log.Warn("unknown setting ignored: see docs/reference/weir-settings.md", "variable", name, "meant", cmp.Or(meant, "?"))
	}
	return nil
}

// serve runs weir and handles the signals: the first TERM or INT shuts down gracefully, the second
// immediately; HUP reloads the stack, unless the terminal was closed.
func (l *serverLaunch) serve() (err error) {
	if l.config.Provider == "local" {
		l.config.Fwatchdog, err = findFwatchdog(l.config.Fwatchdog, l.Version, l.Commit)
		if err != nil {
			return err
		}
	}
	w, err := server.New(l.config, l.Options)
	if err != nil {
		return nameDataDirOwner(err, l.config.DataDir)
	}
	defer w.Close()
	if err := w.Listen(); err != nil {
		return namePortOwner(err, l.config.DataDir)
	}
	stop := make(chan os.Signal, 2)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)
	reload := make(chan os.Signal, 1)
	underNohup := signal.Ignored(syscall.SIGHUP)
	if !l.hangupStops {
		signal.Notify(reload, syscall.SIGHUP)
	} else if !underNohup {
		signal.Notify(stop, syscall.SIGHUP)
	}
	watchesTerminal := !l.hangupStops && !underNohup && usesTerminal()
	reloadStack := func() {
		if l.reloading != nil {
			l.reloading()
		}
		w.Reload()
	}
	go func() {
		if watchesTerminal && reloadUntilTerminalCloses(reload, process.HasTerminal, reloadStack) {
			stop <- syscall.SIGHUP
			return
		}
		for range reload {
			reloadStack()
		}
	}()
	drain, startDrain := context.WithCancelCause(context.Background())
	force, startForce := context.WithCancel(context.Background())
	go func() {
		s := <-stop
		l.Log.Info("shutting down; signal again to force", "signal", s.String())
		if l.stopping != nil {
			l.stopping()
		}
		if s == syscall.SIGTERM {
			startDrain(nil)
		} else {
			startDrain(server.ErrInterrupted)
		}
		process.AwaitSecondSignal(stop)
		startForce()
	}()
	if l.started != nil {
		go l.started(drain, w)
	}
	return w.Run(drain, force)
}
