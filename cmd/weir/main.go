// Command weir is a gateway and autoscaler for functions, which are ordinary
// Deployments on Kubernetes or processes on this machine. docs/CONFIG-WEIR.md
// lists its settings, all of which are environment variables.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // for schedules with time zones: an image from scratch has no zone files

	_ "golang.org/x/crypto/x509roots/fallback" // for HTTPS: an image from scratch has no CA certificates

	"github.com/weir-run/weir/internal/build"
	"github.com/weir-run/weir/internal/logs"
	"github.com/weir-run/weir/internal/settings"
)

var version, commit = "dev", "unknown" // set by the linker

// The arguments that the chart uses when it is uninstalled.
const deleteCommand, startCommand = "delete-endpointslices", "start-functions"

func main() { start(nil) }

// start is main. Tests change weir before it runs.
func start(change func(*weir)) {
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), "weir reads its settings from environment variables: see docs/CONFIG-WEIR.md\n"+
			"  -version      print the version and exit\n"+
			"  up [-f FILE]  build the functions of a stack file and run them on this machine: see docs/STACK.md\n"+
			"  inject [FILE] add the sidecar that lets any Deployment scale to zero: see weir inject --help\n"+
			"  generate      print the Kubernetes objects for a stack file: see docs/KUBERNETES.md")
	}
	showVersion := flag.Bool("version", false, "print the version and exit")
	flag.Parse()
	if *showVersion {
		fmt.Printf("Version: %s\tSHA: %s\n", version, commit)
		return
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // otherwise a closed log pipe would stop the program
	out := logs.New(os.Stderr)
	err := run(change, out)
	if err != nil {
		fmt.Fprintf(out, "weir %s: %v\n", version, err)
	}
	_ = out.Close() // nobody is left to be told
	if err != nil {
		os.Exit(1)
	}
}

// run handles the signals: the first TERM or INT shuts down gracefully, the second
// immediately; HUP reloads the stack.
func run(change func(*weir), out *logs.Writer) error {
	if flag.Arg(0) == "generate" {
		return generate(flag.Args()[1:])
	}
	if flag.Arg(0) == "inject" {
		return injectCommand(flag.Args()[1:], os.Stdin, os.Stdout, os.Stderr)
	}
	var project *build.Project
	if flag.Arg(0) == "up" {
		var unlock func()
		var err error
		if project, unlock, err = prepareUp(flag.Args()[1:], out); err != nil {
			return err
		}
		defer unlock()
	} else if flag.NArg() > 0 && flag.Arg(0) != deleteCommand && flag.Arg(0) != startCommand {
		return fmt.Errorf("unexpected argument %q: weir reads its settings from environment variables, see docs/CONFIG-WEIR.md", flag.Arg(0))
	}
	s, err := readSettings()
	if err != nil {
		return fmt.Errorf("invalid settings:\n%w", err)
	}
	log := s.logger(out)
	out.OnDropped = func(lines uint64) { log.Warn("log lines dropped: nobody has read stderr", "lines", lines) }
	for name, meant := range settings.Unknown(s, prefix, settings.Environ(os.Environ())) {
		log.Warn("unknown setting ignored: see docs/CONFIG-WEIR.md", "variable", name, "meant", cmp.Or(meant, "?"))
	}
	if flag.Arg(0) == deleteCommand || flag.Arg(0) == startCommand {
		return afterUninstall(flag.Arg(0), s, log)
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
	if project != nil {
		if err := project.Build(context.Background()); err != nil {
			return err
		}
	}
	traces, stopTracing := startTracing(log)
	defer stopTracing()
	w, err := newWeir(s, log, out, traces)
	if err != nil {
		return err
	}
	if change != nil {
		change(w)
	}
	if err := w.Listen(); err != nil {
		return err
	}
	stop := make(chan os.Signal, 2)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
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
	if project != nil {
		go w.runProject(drain, project)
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
