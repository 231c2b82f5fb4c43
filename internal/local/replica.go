package local

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Delays before a replica that has exited is started again.
const (
	minRestartDelay = time.Second
	maxRestartDelay = 30 * time.Second
	// restartDelayAfterServing follows a process that has served a request, because the next one probably will too. That it had
	// requests is not enough: a server that exits at each one would use up the attempts of asynchronous calls.
	restartDelayAfterServing = 100 * time.Millisecond
	// restartBackoffResetTime is how long a process must run to reset the delay.
	restartBackoffResetTime = time.Minute
	// crashLoopDelay is the delay after the third exit in a row. From then on the replica is failing.
	crashLoopDelay = 4 * minRestartDelay
	// maxPortAttempts limits the starts of a fwatchdog that fails before it opens its ports: another program may
	// have taken one.
	maxPortAttempts = 3
)

// listenTimeout is how long weir waits until fwatchdog listens. Then it publishes the address
// anyway.
const listenTimeout = time.Second

// maxWatchdogSilence is far longer than fwatchdog needs for its first events.
const maxWatchdogSilence = 10 * time.Second

// forceStopTime is how long a replica may still take to stop after ForceStop. A wrapper such as npx can double
// one Ctrl-C, and most programs need no longer.
const forceStopTime = time.Second

// replica runs a process of a function. If the process exits by itself, replica starts another one.
type replica struct {
	workload *workload
	def      *functionDefinition
	name     string
	created  time.Time
	// stop is closed to stop the replica.
	stop chan struct{}
	// wake has a value if its handler is to be woken.
	wake chan struct{}
	// reloaded has a value if the stack file has been read again.
	reloaded chan struct{}
	// sawAddrInUse is true if the current or the last process has said that an address is in use.
	sawAddrInUse atomic.Bool

	// The Provider's mu protects these fields:
	retired time.Time // when weir decided to stop it
	drain   drainState
	stay    stayState
	// lingersFor is the last result of lingerCause.
	lingersFor string
	surplus    bool      // see Provider.DrainPods
	lastCall   time.Time // when it last had an asynchronous call after it was retired
	stopping   bool      // stop is closed
	// lastEarlyRequest is when it last had a request from before it was retired.
	lastEarlyRequest time.Time
	// needs are those of the last definition that has described its process.
	needs []function.Ref
	// stopsAfter are the dependents for which it lingers. hadDependents stays true when they have ended.
	stopsAfter    []*replica
	hadDependents bool

	uid               string // of the current or the last process
	stderrAccessToken string // with it, its fwatchdog tells weir what a failed call has written to stderr
	runningSince      time.Time
	startTime         time.Duration // until that process was ready, or 0 if it has not been
	ports             *ports        // nil if it does not listen
	// backOff is true during the delay after an exit. lastExit and exit describe the last exit.
	backOff  bool
	lastExit string
	crashes  function.Crashes
	exit     *function.ProcessExit
	// endedBadly is true if the last process has crashed, or failed to start.
	endedBadly bool
	crashLoop  function.CrashLoop
	// problem says why the process does not serve yet.
	problem startProblem
	// failure is function.Pod.Failure during that delay, or with a problem.
	failure string
	// work is function.Pod.BusyReason.
	work string
	// workHasSlot means that the work includes a script whose client has left.
	workHasSlot bool
	sleep       sleepState
	// reservation is nil unless it has a process, or waits for admission.
	reservation *memoryReservation
	// These two are true from an OOM kill until the next start.
	oomKilled, killedDuringBackoff bool
}

// run runs one process after another until stop is closed.
func (r *replica) run() {
	defer r.workload.provider.removeReplica(r)
	delay := r.workload.provider.initialRestartDelay(r)
	for attempts := 1; r.awaitProcessSlot(); {
		if !r.workload.provider.scheduler.awaitAdmission(r) {
			r.releaseProcessSlot()
			return
		}
		if r.def.files != nil {
			r.def.files.Enter()
		}
		start := time.Now()
		err := r.runProcess()
		if r.def.files != nil {
			exit, exited := errors.AsType[*exitError](err)
			r.def.files.Leave(exited && (exit.served || exit.hadRequest))
		}
		if stopping := r.releaseProcessSlot(); stopping {
			return
		}
		if exit, ok := errors.AsType[*exitError](err); ok && exit.early && attempts < maxPortAttempts {
			attempts++
			continue
		}
		attempts = 1
		if exit, ok := errors.AsType[*exitError](err); ok && exit.exposure != "" {
			if !r.awaitReloadAfterExposure(exit.exposure) {
				return
			}
			continue
		}
		runTime := time.Since(start)
		if r.workload.provider.scheduler.killedDuringBackoff(r) { // it may be repaired, so its requests wait for a start with enough memory
			delay = 0
		}
		delay = nextRestartDelay(delay, runTime)
		if exit, ok := errors.AsType[*exitError](err); ok && exit.succeeded {
			delay = restartDelayAfterServing
		}
		if r.workload.provider.judgeExit(r, err, runTime, delay) {
			return
		}
		failedCommand := r.reportExit(err, runTime, delay)
		select {
		case <-time.After(delay):
		case <-r.stop:
			return
		}
		if failedCommand {
			r.workload.provider.scaleToZeroAfterFailure(r, delay)
		}
	}
}

// reportExit logs and publishes an error of runProcess. It returns true if a Command has failed to start.
func (r *replica) reportExit(err error, runTime, delay time.Duration) (failedCommand bool) {
	p := r.workload.provider
	// Clients must not see paths, which other errors have.
	public := "no process was started"
	var advice, output string
	exit, exited := errors.AsType[*exitError](err)
	if exited {
		if exit.advice != "" {
			advice = ". " + exit.advice
		}
		public = exit.Error() + advice
		if len(exit.output) > 0 {
			output = "; last output: " + oneLine(exit.output)
		}
	}
	ended := fmt.Sprintf("%v after %s", err, runTime.Round(time.Millisecond))
	message, failure := fmt.Sprintf("%s: %s; the next one starts in %s%s%s", r.name, ended, delay, advice, output), ""
	failedCommand = p.cfg.Command != nil && exited && !exit.served
	switch {
	case failedCommand:
		failure = "the command " + public
		message = failure + ". The next request starts it again"
	case p.cfg.Command != nil: // the user has seen the output
		message = fmt.Sprintf("%s: %s; the next one starts in %s", r.name, ended, delay)
		fallthrough
	default:
		if delay >= crashLoopDelay {
			failure = "BackOff (" + public + ")"
		}
	}
	p.Event(r.def.ref, function.Event{Warning: true, Reason: "ReplicaEnded", Message: message})
	last := describeExit(err, runTime)
	switch {
	case !exited:
	case exit.oomKilled:
		p.recordOOMKill(r)
	case exit.served && !exit.clean:
		p.countCrash(r, exit.Error())
	}
	p.recordCrashLoop(r, err, runTime)
	p.setExited(r, failure, last.Summary+output, last)
	return failedCommand
}

// oneLine returns output for a message.
func oneLine(output function.Output) string {
	var lines []string
	for _, line := range output.Lines() {
		if text := strings.TrimSpace(line); text != "" {
			lines = append(lines, text)
		}
	}
	return strings.Join(lines, " | ")
}

// describeExit converts an error of runProcess for the status.
func describeExit(err error, runTime time.Duration) *function.ProcessExit {
	last := &function.ProcessExit{Summary: fmt.Sprintf("%s: %v after %s", time.Now().UTC().Format(time.RFC3339), err, runTime.Round(time.Millisecond))}
	if exit, exited := errors.AsType[*exitError](err); exited {
		last.Output = exit.output
		last.Lines = exit.output.Lines()
		if exit.program != "" {
			last.Summary += fmt.Sprintf(", without starting %.100q", exit.program)
		}
		if exit.advice != "" {
			last.Summary += ". " + exit.advice
		}
	}
	return last
}

// nextRestartDelay returns the delay after a process that has run for runTime. delay is the previous
// delay.
func nextRestartDelay(delay, runTime time.Duration) time.Duration {
	if runTime >= restartBackoffResetTime {
		return minRestartDelay
	}
	return min(max(2*delay, minRestartDelay), maxRestartDelay)
}

// runProcess runs one process. It returns its exit status as an error.
func (r *replica) runProcess() error {
	p := r.workload.provider
	delay, err := r.checkUpstreamPortFree()
	if err != nil {
		return err
	}
	ports, release, err := reservePorts()
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	defer release()
	ports.handler = cmp.Or(p.cfg.Command.serverPort(), ports.handler)
	uid := p.nextProcessUID()
	tempDir, err := p.tempDir.add(r.name + "." + uid)
	if err != nil {
		return fmt.Errorf("temporary directory: %w", err)
	}
	defer removeReplicaDir(tempDir)
	secretsDir := ""
	if len(r.def.secrets) > 0 {
		secretsDir, err = p.provideSecrets(r.def.secrets, tempDir)
		if err != nil {
			return fmt.Errorf("secrets: %w", err)
		}
		defer removeReplicaDir(secretsDir)
	}
	leftNothing := false // saves reading all processes of the machine
	defer func() {
		if !leftNothing && removeDirectoryAndProcesses(tempDir, r.def.killGrace, p.forceStop) > 0 {
			r.reportKill("a process that it has left")
		}
	}()

	env := p.cfg.replicaEnviron(r.def, ports, tempDir, secretsDir)
	r.sawAddrInUse.Store(false)
	start := &watchdogSession{r: r, handlerPort: ports.handler, trusted: time.Now().Add(delay), publish: time.NewTimer(listenTimeout + delay)}
	start.firstLine = r.workload.history.nextLine()
	start.mu.Lock() // its events wait for setProcess, which clears what the last process has reported
	process, err := start.startProcess(p.fwatchdog, r.workingDirectory(), env)
	if err != nil {
		start.mu.Unlock()
		return fmt.Errorf("start %s in %s: %w", p.fwatchdog, r.def.directory, err)
	}
	p.setProcess(r, uid, start)
	start.mu.Unlock()
	silence := time.AfterFunc(p.maxWatchdogSilence, r.warnOfOldWatchdog)
	r.waitForExit(process, start, ports)
	silence.Stop()
	process.finish()
	// The kernel counts the kills of all replicas together. weir's count may include an old kill of some worker, and
	// fwatchdog's a recent one of a neighbor, so an exit is called an OOM kill only if both agree.
	counted := p.scheduler.onExit(r, process.status.ExitCode())
	process.status.OOM = counted && start.hasReportedOOMKill()
	// On Linux, fwatchdog adopts its handler's orphans, and ends them before a regular exit.
	leftNothing = runtime.GOOS == "linux" && start.hasEvents && process.status.ExitCode() == 0
	succeeded := p.hasServed(r.def.ref, uid) // the Fleet forgets that with the address
	hadRequest := p.hasHadRequest(r, uid)
	p.setPorts(r, nil)
	exit := start.explainExit(process.status)
	exit.succeeded = succeeded
	exit.hadRequest = hadRequest
	if exit.inUse && !exit.early && !PortInUse(ports.handler) {
		p.limitReplicasAfterPortConflict(r)
	}
	return exit
}

// warnOfOldWatchdog is called when a process has run for maxWatchdogSilence.
func (r *replica) warnOfOldWatchdog() {
	p := r.workload.provider
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.hasProcess() && !r.reservation.acceptsControlMessages() {
		p.Event(r.def.ref, function.Event{Warning: true, Reason: "OldWatchdog", Message: fmt.Sprintf(
			"%s: %s does not talk to weir, so it is probably too old. Install the fwatchdog that belongs to this weir", r.name, p.fwatchdog)})
	}
}

// hasServed reports whether the gateway has got a response from a process that was no failure.
func (p *Provider) hasServed(ref function.Ref, uid string) bool {
	e := p.fleet.Get(ref)
	return e != nil && slices.ContainsFunc(e.Pods(), func(pod *fleet.Pod) bool { return pod.Info().UID == uid && pod.HasServed() })
}

// waitForExit waits until a process has exited. It publishes its address, and stops it when the replica stops.
func (r *replica) waitForExit(process *watchdogProcess, start *watchdogSession, ports ports) {
	var startTimer, forceTimer, killTimer <-chan time.Time
	var weirStops, forceStop <-chan struct{}
	command := r.workload.provider.cfg.Command
	if command != nil && r.def.server {
		startTimer = time.After(command.StartTimeout)
	}
	began := time.Now()
	go start.watchTrial(process.done)
	go r.watchForFiles(process.done)
	go func() {
		if r.def.server {
			start.pollReadyPath(process.done)
		}
		start.watchOutages(began, ports, process.done)
	}()
	stop, exposureTimer := r.stop, start.checkExposure()
	for {
		select {
		case <-process.done:
			return
		case <-start.publish.C:
			r.workload.provider.setPorts(r, &ports)
		case <-r.wake:
			_ = start.events.Control(func(fd uintptr) { _, _ = unix.Write(int(fd), []byte{0}) }) // never blocks
		case <-r.reloaded:
			exposureTimer = start.checkExposure()
		case <-exposureTimer:
			exposureTimer = start.checkExposure()
		case <-startTimer:
			start.reportStartTimeout(command.StartTimeout)
		case <-stop:
			stop, forceStop = nil, r.workload.provider.forceStop
			weirStops = r.workload.provider.done
			r.terminate(process, contract.ControlStop)
			killTimer = time.After(r.def.grace)
		case <-weirStops:
			weirStops = nil
			r.send(contract.ControlStop) // the occasion has changed
		case <-forceStop:
			forceStop, forceTimer = nil, time.After(forceStopTime)
		case <-forceTimer:
			r.workload.provider.cfg.Log.Warn("replica killed at the second signal, so unsaved data is lost. After one signal, it has the time of "+contract.SettingName("kill_grace"), "function", r.def.ref.String(), "replica", r.name)
			r.terminate(process, contract.ControlKill)
			killTimer = time.After(stopGraceMargin)
		case <-killTimer:
			if left := r.workload.provider.scheduler.extraStopGrace(r); left > 0 && forceTimer == nil {
				killTimer = time.After(left)
				continue
			}
			r.workload.provider.cfg.Log.Warn("replica killed: its fwatchdog did not stop within "+contract.SettingName("shutdown_timeout")+" and "+contract.SettingName("kill_grace"), "function", r.def.ref.String(), "replica", r.name, "grace", r.def.grace)
			_ = process.Signal(unix.SIGKILL)
		}
	}
}

// terminate sends contract.ControlStop or ControlKill. A fwatchdog that does not take them yet gets SIGTERM for each.
func (r *replica) terminate(process *watchdogProcess, kind string) {
	if !r.send(kind) {
		_ = process.Signal(unix.SIGTERM)
	}
}

// send sends a control message with the occasion of the stop, and reports whether fwatchdog takes such messages.
func (r *replica) send(kind string) (sent bool) {
	p := r.workload.provider
	p.mu.Lock()
	defer p.mu.Unlock()
	if !r.reservation.acceptsControlMessages() {
		return false
	}
	message := contract.ControlMessage{Kind: kind, Text: string(r.stopOccasion())}
	if !p.signalBy.IsZero() {
		message.Millis = time.Until(p.signalBy).Milliseconds()
	}
	r.reservation.session.send(message)
	return true
}

// reportKill warns that a program has got SIGKILL.
func (r *replica) reportKill(who string) {
	longer := fmt.Sprintf("%.0fs", max(2*r.def.killGrace, time.Minute).Seconds())
	r.workload.provider.Event(r.def.ref, function.Event{Warning: true, Reason: "Killed", Message: fmt.Sprintf(
		"%s: %s was killed, because it still ran %s after SIGTERM, so unsaved data is lost. To give it more time, %s",
		r.name, who, r.def.killGrace, r.workload.provider.cfg.Command.settingAdvice("kill_grace", longer))})
}

// pod returns the replica as a pod. The caller holds the Provider's mu.
func (r *replica) pod() function.Pod {
	closed := r.stopping || r.stay.closed
	pod := function.Pod{
		Name: r.name, UID: r.uid, Created: r.created, RunningSince: r.runningSince, GracePeriod: r.def.grace, Asleep: r.sleep.hibernates,
		Draining: r.drain.draining || r.surplus && !r.isStopRequested(), Retired: r.drain.draining, Superseded: r.drain.superseded, StderrToken: r.stderrAccessToken,
		Stopping: closed, BusyReason: r.work, Ready: r.ports != nil && !closed, LastExit: r.lastExit, Exit: r.exit, Crashes: r.crashes, Message: r.sleep.message,
		CrashLoop: r.crashLoop,
	}
	if r.reservation != nil && r.reservation.waiting != "" {
		pod.Reason, pod.Message = "WaitingForRoom", r.reservation.waiting
	} else if r.backOff {
		pod.Reason, pod.Failure = "BackOff", r.failure
	} else if other := r.blockingReplica(); other != nil {
		pod.Reason, pod.Message = "WaitingForOldReplica", "the maximum of replicas includes "+other.name+" until it has ended"
		if r.mayNeedPortOf(other) {
			pod.Reason, pod.Message = "WaitingForPort", "it may need the same port as "+other.name
		}
		if r.needsFilesOf(other) {
			pod.Reason, pod.Message = "WaitingForOldReplica", "it gets the handler's files when "+other.name+" has ended"
		}
		if r.mustStartAfter(other) {
			pod.Reason, pod.Message = "WaitingForOldReplica", "it starts when "+other.name+" and its stopping dependents have ended"
		}
		if !other.isStopRequested() {
			pod.Failure = other.failure
		}
	} else if r.problem.reason != "" && !r.workload.isStarted(r) {
		pod.Reason, pod.Message = r.problem.reason, r.problem.text
		pod.Failure = r.failure
	}
	if len(r.stopsAfter) > 0 && pod.Reason == "" {
		pod.Message = "stops when its stopping dependents have ended"
	} else if r.finishesCalls() && pod.Reason == "" {
		pod.Message = "stops when its asynchronous calls have ended; to stop it now, use weir calls cancel"
	} else if r.lingersFor != "" && pod.Reason == "" {
		pod.Message = "has not stopped yet, because " + r.lingersFor
	}
	if r.ports != nil {
		pod.Addr, pod.MetricsAddr = loopback(r.ports.function), loopback(r.ports.metrics)
	}
	return pod
}

// loopbackAddress is the address of all replicas. Only weir connects to them.
const loopbackAddress = "127.0.0.1"

func loopback(port int) string { return net.JoinHostPort(loopbackAddress, strconv.Itoa(port)) }
