package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/weir-run/weir/internal/build"
	"github.com/weir-run/weir/internal/logs"
	"github.com/weir-run/weir/internal/settings"
)

// changeWeir lets tests change weir before it runs.
var changeWeir func(*weir)

// serveOptions are what a command adds to the settings.
type serveOptions struct {
	project *build.Project // of weir up
	run     *run           // of weir run
}

// withLog runs a command that logs to stderr. An error becomes the last line of the log.
func withLog(run func(out *logs.Writer) error) error {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // otherwise a closed log pipe would stop the program
	out := logs.New(os.Stderr)
	err := run(out)
	if err != nil {
		fmt.Fprintf(out, "weir %s: %v\n", version, err)
		err = &exitError{code: 1}
	}
	_ = out.Close() // the log is closed, so the error cannot be reported
	return err
}

// configure reads the settings, and creates the logger that they describe.
func configure(out *logs.Writer) (*config, *slog.Logger, error) {
	s, err := readSettings()
	if err != nil {
		return nil, nil, fmt.Errorf("invalid settings:\n%w", err)
	}
	log := s.logger(out)
	out.OnDropped = func(lines uint64) { log.Warn("log lines dropped: nobody has read stderr", "lines", lines) }
	for name, meant := range settings.Unknown(s, prefix, settings.Environ(os.Environ())) {
		if isClientVariable(name) {
			continue
		}
		log.Warn("unknown setting ignored: see docs/CONFIG-WEIR.md", "variable", name, "meant", cmp.Or(meant, "?"))
	}
	return s, log, nil
}

// serve runs weir and handles the signals: the first TERM or INT shuts down gracefully, the second
// immediately; HUP reloads the stack.
func serve(out *logs.Writer, o serveOptions) error {
	s, log, err := configure(out)
	if err != nil {
		return err
	}
	if s.run = o.run; o.run != nil && !o.run.verbose {
		log = slog.New(briefLog{out: out})
	}
	if s.BasicAuthSecret != "" {
		stopKeeping, err := usePasswordSecret(s, log)
		if err != nil {
			return err
		}
		defer stopKeeping()
	}
	unlock, err := lockDataDir(s.DataDir)
	if err != nil {
		return err
	}
	defer unlock()
	if o.project != nil {
		if err := o.project.Build(context.Background()); err != nil {
			return err
		}
		s.project = o.project
	}
	traces, stopTracing := startTracing(log)
	defer stopTracing()
	w, err := newWeir(s, log, out, traces)
	if err != nil {
		return err
	}
	if changeWeir != nil {
		changeWeir(w)
	}
	if err := w.Listen(); err != nil {
		return err
	}
	stop := make(chan os.Signal, 2)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)
	reload := make(chan os.Signal, 1)
	if o.run == nil {
		signal.Notify(reload, syscall.SIGHUP)
	} else if !signal.Ignored(syscall.SIGHUP) { // the terminal was closed, and there is no file to reload
		signal.Notify(stop, syscall.SIGHUP)
	}
	go func() {
		for range reload {
			w.reload()
		}
	}()
	drain, startDrain := context.WithCancel(context.Background())
	force, startForce := context.WithCancel(context.Background())
	go func() {
		s := <-stop
		log.Info("shutting down; signal again to force", "signal", s.String())
		startDrain()
		<-stop
		startForce()
	}()
	if o.project != nil {
		go w.runProject(drain, o.project)
	}
	if o.run != nil {
		go o.run.printURLs(drain, w)
	}
	return w.Run(drain, force)
}

func (s *config) logger(to io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: s.LogLevel}
	if s.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(to, options))
	}
	return slog.New(slog.NewTextHandler(to, options))
}
