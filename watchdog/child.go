package watchdog

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/process"
	"github.com/weir-run/weir/internal/wait"
)

// startHandler starts the process of mode http, if there is a command.
func (w *Watchdog) startHandler() error {
	if w.cfg.Mode != ModeHTTP {
		w.health.Set(health.Serving)
		w.afterStart()
		return nil
	}
	if len(w.cfg.Command) == 0 {
		w.log.printf("fprocess is not set: forwarding requests to %s without starting a handler", w.cfg.UpstreamURL)
		return nil
	}
	w.log.printf("Forking: %s, arguments: %q", w.cfg.Command[0], w.cfg.Command[1:])
	environ := w.cfg.Environ
	if w.cfg.UpstreamURL == "" {
		var err error
		if environ, err = w.startPortFinder(); err != nil {
			return err
		}
	}
	childStdin, stdin, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("handler's stdin: %w", err)
	}
	stdout, childStdout, err := os.Pipe()
	if err != nil {
		closeFiles(childStdin, stdin)
		return fmt.Errorf("handler's stdout: %w", err)
	}
	stderr, childStderr, err := os.Pipe()
	if err != nil {
		closeFiles(childStdin, stdin, stdout, childStdout)
		return fmt.Errorf("handler's stderr: %w", err)
	}
	spec := process.Spec{
		Path: w.cfg.Command[0], Args: w.cfg.Command[1:], Env: environ,
		Stdin: childStdin, Stdout: childStdout, Stderr: childStderr, Server: true,
	}
	if w.ownsProcess() && process.IsControllingTerminal(os.Stdin) {
		spec.Terminal, spec.Stdin = os.Stdin, os.Stdin
	}
	child, err := w.reaper.Start(spec)
	closeFiles(childStdin, childStdout, childStderr)
	if err != nil {
		closeFiles(stdin, stdout, stderr)
		return err
	}
	w.child, w.handlerOutput = child, new(sync.WaitGroup)
	w.childPID.Store(int64(child.Pid()))
	w.stopForwarding = w.reaper.Forward(child)
	w.copyOutput("stdout", stdout, w.stdout)
	w.copyOutput("stderr", stderr, w.stderr)
	go func() { // keep the handler's stdin open as long as it runs
		<-child.Done()
		_ = stdin.Close()
	}()
	return nil
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// afterStart is called when requests can be served.
func (w *Watchdog) afterStart() {
	if w.ownsProcess() {
		releaseStartupMemory()
	}
}

const (
	// The interval of connection attempts to a starting handler grows from
	// minProbeInterval to maxProbeInterval. A start of a few milliseconds is detected
	// quickly, and a start of minutes does not cause many attempts.
	minProbeInterval = 2 * time.Millisecond
	maxProbeInterval = 50 * time.Millisecond
	// After startHintDelay, the log says that the handler does not listen, and again each
	// time that the wait has doubled.
	startHintDelay = 5 * time.Second
	// daemonCheckInterval is the interval of checks whether a daemonized handler still
	// runs. It is not a child of this process, which therefore is not notified.
	daemonCheckInterval = time.Second
	// outputTimeout limits the wait for the last output of a stopped handler. A process
	// that has left the handler's process group may keep the pipe open.
	outputTimeout = time.Second
)

// monitorHandler opens the startup gate when the handler accepts connections,
// and sends an error when it exits. It stops when ctx is done.
func (w *Watchdog) monitorHandler(ctx context.Context) <-chan error {
	exit := make(chan error, 1)
	if w.cfg.Mode != ModeHTTP {
		return exit
	}
	w.monitor.Go(func() {
		if err := w.superviseHandler(ctx); ctx.Err() == nil {
			exit <- err
		}
	})
	return exit
}

// superviseHandler returns when the handler has exited by itself, or ctx is done.
func (w *Watchdog) superviseHandler(ctx context.Context) error {
	started := time.Now()
	if err := w.awaitListening(ctx, maxProbeInterval); err != nil {
		return err
	}
	w.health.Set(health.Serving)
	w.startup.open()
	w.afterStart()
	if w.sleeper != nil {
		return w.sleepAndWake(ctx, started)
	}
	return w.awaitExit(ctx)
}

func (w *Watchdog) awaitListening(ctx context.Context, maxInterval time.Duration) error {
	start, nextHint := time.Now(), startHintDelay
	for interval := minProbeInterval; ; interval = min(2*interval, maxInterval) {
		err := w.probeHandler(ctx)
		if err == nil {
			return nil
		}
		if time.Since(start) >= nextHint && ctx.Err() == nil {
			w.log.printf("not ready after %s: %s", nextHint, w.startHint(err))
			nextHint *= 2
		}
		timer := time.NewTimer(interval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case <-w.childDone():
			timer.Stop()
			if w.child.Status().ExitCode() != 0 || !w.hasDescendants() {
				if w.portFinder != nil {
					w.log.printf("the handler has exited before it served a port. %s", w.ownPortsHint())
				}
				return w.exitError()
			}
			// The child has started a process in the background, which may still start to
			// listen.
			if err := wait.For(ctx, interval); err != nil {
				return err
			}
		case <-timer.C:
		}
	}
}

// probeHandler returns nil if the handler accepts connections.
func (w *Watchdog) probeHandler(ctx context.Context) error {
	if w.portFinder != nil && !w.portFinder.find(ctx) {
		return errNotListening
	}
	return w.proxy.Probe(ctx)
}

// childDone returns nil, which blocks forever, if there is no child.
func (w *Watchdog) childDone() <-chan struct{} {
	if w.child == nil {
		return nil
	}
	return w.child.Done()
}

func (w *Watchdog) exitError() error {
	s := w.child.Status()
	return &ExitError{Code: s.ExitCode(), Text: s.String()}
}

// awaitExit returns when the handler has exited. If the child exits with code 0, but a
// process that it has started accepts connections, that process is the handler.
// Meanwhile it looks for a better port.
func (w *Watchdog) awaitExit(ctx context.Context) error {
	if w.portFinder != nil {
		ctx, cancel := context.WithCancel(ctx)
		var watching sync.WaitGroup
		defer watching.Wait()
		defer cancel()
		watching.Go(func() { w.portFinder.watch(ctx) })
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.childDone():
	}
	w.childPID.Store(0)
	if w.child.Status().ExitCode() != 0 || w.proxy.Probe(ctx) != nil || !w.hasDescendants() {
		return w.exitError()
	}
	w.log.printf("the handler exited with code 0, but a process that it started accepts connections: continuing with that process")
	for w.hasDescendants() {
		if err := wait.For(ctx, daemonCheckInterval); err != nil {
			return err
		}
	}
	return &ExitError{Code: 0, Text: "its background process has exited"}
}
