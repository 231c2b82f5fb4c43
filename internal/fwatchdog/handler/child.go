package handler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/host/portlock"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

const (
	// The interval of connection attempts to a starting handler grows from
	// minProbeInterval to maxProbeInterval. A start of a few milliseconds is detected
	// quickly, and a start of minutes does not cause many attempts.
	minProbeInterval = 2 * time.Millisecond
	maxProbeInterval = 50 * time.Millisecond
	// probeDelayDivisor keeps the delay until a start is detected below this part of its time.
	probeDelayDivisor = 16
	// slowStartThreshold is the time after which the first StartSlow is reported.
	slowStartThreshold = 5 * time.Second
	// daemonCheckInterval is the interval of checks whether a daemonized handler still
	// runs. It is not a child of this process, which therefore is not notified.
	daemonCheckInterval = time.Second
	// outputDrainTimeout limits the wait for the last output of a stopped handler. A process
	// that has left the handler's process group may keep the pipe open.
	outputDrainTimeout = time.Second
	// maxExtraStopGrace limits how much longer a stop takes if the command has used up the grace, and leaves other processes.
	maxExtraStopGrace = 5 * time.Second
)

// launchedProcess is one run of the command.
type launchedProcess struct {
	*process.Child
	finder         *portfinder.Finder         // nil without Config.FindPort
	scanner        *proctable.ListenerScanner // nil without Config.Named
	output         sync.WaitGroup
	stopForwarding func() // of signals
}

// probeInterval returns the pause after an attempt. A search for ports costs more than a refused connection, so it is rarer.
func (s *Supervisor) probeInterval(sinceStart time.Duration) time.Duration {
	if s.cfg.choosesAddress() {
		return sinceStart + minProbeInterval
	}
	return max(minProbeInterval, sinceStart/probeDelayDivisor)
}

// start starts the command, if there is one, and waits until the handler has accepted a connection.
func (s *Supervisor) start(ctx context.Context, maxInterval time.Duration) error {
	if len(s.cfg.Command) > 0 && s.launch == nil {
		if err := s.neighbors.reserveAddress(ctx); err != nil {
			return err
		}
		if err := s.startProcess(); err != nil {
			return err
		}
	}
	accept := acceptCheck{proxy: s.cfg.Proxy, confirmListener: s.neighbors.confirmOwnListener, isAccepted: sockdiag.IsAccepted}
	defer accept.close()
	begin, nextDelay := time.Now(), slowStartThreshold
	for {
		late := time.Since(begin) >= nextDelay
		var urls []string
		if late && s.launch != nil { // before the probe, so that a port which opens meanwhile does not count as a wrong one
			urls = portfinder.ListenerURLs(s.launch.Pid(), s.cfg.OwnsProcess)
		}
		err := errNoPortChosen
		if s.findPort(ctx) {
			if err = accept.await(ctx); err == nil && s.cfg.Named.IsValid() {
				s.settleNamedPortAddress()
			}
			if err == nil || errors.Is(err, portlock.ErrTaken) {
				return err
			}
		}
		loading := err == errLoading
		if late && ctx.Err() == nil {
			s.reportSlowStart(StartSlow{After: nextDelay, Err: err, Loading: loading}, urls)
			nextDelay *= 2
		}
		pause := min(s.probeInterval(time.Since(begin)), maxInterval)
		if loading {
			pause = 0 // the check has waited
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
		if err := s.earlyExitError(); err != nil {
			if s.cfg.choosesAddress() && !accept.hasConnected && s.launch.Status().ExitCode() != 0 {
				s.cfg.OnEvent(NoPortChosen{})
			}
			return err
		}
	}
}

var errNoPortChosen = errors.New("no port has been chosen")

// findPort reports whether the handler's address is known.
func (s *Supervisor) findPort(ctx context.Context) (known bool) {
	if s.cfg.Named.IsValid() {
		address, _ := s.namedPortAddress()
		s.cfg.Proxy.SetAddress(address.String())
	}
	return !s.cfg.FindPort || s.launch.finder.Update(ctx)
}

func (s *Supervisor) reportSlowStart(d StartSlow, urls []string) {
	if d.Loading {
		s.cfg.OnEvent(d)
		return
	}
	if s.cfg.FindPort {
		d.Unusable = s.launch.finder.DescribeOthers()
	}
	for _, url := range urls {
		if strings.HasPrefix(url, "unix:") {
			d.Sockets = append(d.Sockets, url)
		} else if !s.cfg.FindPort {
			d.Elsewhere = append(d.Elsewhere, url)
		}
	}
	s.cfg.OnEvent(d)
}

func (s *Supervisor) startProcess() (err error) {
	l, environ := &launchedProcess{}, s.cfg.Environ
	var event CommandLaunched
	if s.cfg.FindPort {
		event.Port, environ, err = s.preparePortFinder(l)
		if err != nil {
			return err
		}
	} else if s.cfg.Named.IsValid() {
		l.scanner = proctable.NewListenerScanner(0)
	}
	s.cfg.OnEvent(event)
	childStdin, stdin, err1 := os.Pipe()
	stdout, childStdout, err2 := os.Pipe()
	stderr, childStderr, err3 := os.Pipe()
	defer closeFiles(childStdin, childStdout, childStderr)
	shared := s.cfg.Streams
	spec := process.Spec{
		Path: s.cfg.Command[0], Args: s.cfg.Command[1:], Env: environ,
		Stdin: cmp.Or(shared.Stdin, childStdin), Stdout: cmp.Or(shared.Stdout, childStdout), Stderr: cmp.Or(shared.Stderr, childStderr),
		Server: true,
	}
	if s.hasTerminal() {
		spec.Terminal, spec.Stdin = os.Stdin, os.Stdin
	}
	if err = errors.Join(err1, err2, err3); err != nil {
		err = fmt.Errorf("pipes for the handler: %w", err)
	} else {
		l.Child, err = s.cfg.Reaper.Start(spec)
	}
	if err != nil {
		closeFiles(stdin, stdout, stderr)
		return err
	}
	s.launch, l.stopForwarding = l, s.cfg.Reaper.ForwardSignals(l.Child)
	s.pid.Store(int64(l.Pid()))
	for stream, from := range map[string]*os.File{"stdout": stdout, "stderr": stderr} {
		l.output.Go(func() {
			defer from.Close()
			s.cfg.CopyOutput(stream, from)
		})
	}
	go func() { // keep the handler's stdin open as long as it runs
		<-l.Done()
		_ = stdin.Close()
	}()
	return nil
}

func (s *Supervisor) hasTerminal() bool {
	return s.cfg.OwnsProcess && process.IsControllingTerminal(os.Stdin)
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// childDone returns nil, which blocks forever, if there is no child.
func (s *Supervisor) childDone() <-chan struct{} {
	if s.launch == nil {
		return nil
	}
	return s.launch.Done()
}

// earlyExitError returns an error if the child has exited, unless it has succeeded and left a process in the background,
// which may be the server.
func (s *Supervisor) earlyExitError() error {
	select {
	case <-s.childDone():
		if s.launch.Status().ExitCode() != 0 || !s.cfg.Reaper.AnyRunning() {
			return s.exitError()
		}
	default:
	}
	return nil
}

func (s *Supervisor) exitError() error {
	status := s.launch.Status()
	return &ExitError{Code: status.ExitCode(), Text: status.String()}
}

// serve returns when the handler has exited, with ErrIdle in the state Stopping or Pausing, with ErrMaxRequests or with ErrStuck.
// If the child exits with code 0, but a process that it has started accepts connections, that process is the handler.
func (s *Supervisor) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	work := s.newActivityWatcher()
	defer work.end()
	s.meter.Store(&work.meter)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel()
	if s.cfg.FindPort {
		helpers.Go(func() { s.launch.finder.Watch(ctx, s.refusals) })
	}
	watch := s.newIdleWatcher(work)
	if s.cfg.BusyWithin > 0 {
		helpers.Go(func() { work.run(ctx) })
	}
	helpers.Go(func() { watch.run(ctx) })
	if processes := s.resumed.Load(); processes != nil {
		helpers.Go(func() { s.watchAfterResume(ctx, *processes) })
	}
	if s.StartFailure() != nil {
		helpers.Go(func() { s.clearFailureWhenStable(ctx) })
	}
	finished := make(chan struct{})
	if s.cfg.MaxRequests > 0 {
		helpers.Go(func() { s.watchRequestCount(ctx, work, finished) })
	}
	var daemonCheck, stuckCheck <-chan time.Time
	if s.cfg.Stuck != nil {
		stuckCheck = time.Tick(idleRecheckInterval)
	}
	for child := s.childDone(); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-finished:
			return ErrMaxRequests
		case <-stuckCheck:
			if err := s.checkStuck(); err != nil {
				return err
			}
		case unusedSince := <-watch.idle:
			if s.stopServingIfIdle(unusedSince) {
				return ErrIdle
			}
			watch.again <- struct{}{}
		case <-child:
			if s.pid.Swap(0) != 0 { // otherwise the exit is known from before a hibernation
				if s.earlyExitError() != nil || s.cfg.Proxy.CheckListening(ctx) != nil {
					return s.exitError()
				}
				s.cfg.Logf("the handler exited with code 0, but a process that it started accepts connections: continuing with that process")
			}
			child, daemonCheck = nil, time.Tick(daemonCheckInterval)
		case <-daemonCheck:
			if !s.cfg.Reaper.AnyRunning() {
				return &ExitError{Code: 0, Text: "its background process has exited"}
			}
		}
	}
}

// stopProcesses stops all processes, with SIGKILL after grace, and collects their last output. It returns how the
// command has exited, or SIGKILL if any process has needed that.
func (s *Supervisor) stopProcesses(grace time.Duration) (status process.Status) {
	killed := s.cfg.Reaper.Stop(grace, min(s.cfg.IdleGrace, maxExtraStopGrace), s.cfg.Abort)
	if killed {
		s.cfg.OnEvent(HandlerKilled{grace})
	}
	l := s.launch
	if l == nil || s.cfg.Reaper.CheckSignalPermission() != nil { // the next start continues with l, so that there is no second copy
		return status
	}
	<-l.Done()
	status = l.Status()
	if killed {
		status = process.Status{Signal: syscall.SIGKILL}
	}
	l.stopForwarding()
	s.launch = nil
	s.pid.Store(0)
	copied := make(chan struct{})
	go func() { l.output.Wait(); close(copied) }()
	select {
	case <-copied:
	case <-time.After(outputDrainTimeout):
	}
	return status
}
