// Package child runs one fwatchdog for a replica: it gives it ports, directories and secrets, follows it, stops it, and
// removes what it leaves. It does not know other replicas, or what happens after the exit.
//
// The goroutine that calls [Process.Run] owns all state of a process. It takes requests through
// [Process.Send] and [Process.Wake], which never wait, and tells what happens in an [Event]. These are its states:
//
//	starting ─▶ serving ─▶ stopping ─▶ ended        from each: stopping, ended
//
// A server that goes down while its command runs on stays in serving; outage.go decides when its requests fail.
// A [Machine] has what all processes share, and clears away those of a weir that was killed.
package child

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
)

const (
	// listenTimeout is how long weir waits until fwatchdog listens. Then it counts as reachable anyway.
	listenTimeout = time.Second
	// maxPendingMessages is never reached, because weir waits for the answers to its messages.
	maxPendingMessages = 64
)

// Spec describes one process.
type Spec struct {
	Def *program.Definition
	// Name and UID are those of its pod in the Fleet.
	Name, UID string
	// IsOutdated is true if the stack file has another version of the function.
	IsOutdated bool
	// OnTrial asks for the events Unready.
	OnTrial bool
	// FixedPort is the port on which the server is known to listen, or 0.
	FixedPort int
	// History gets the output.
	History *History
	// Notify is called by the goroutine of Run.
	Notify func(Event)
}

type state uint8

const (
	stateStarting state = iota // it has not been ready yet
	stateServing
	stateStopping // since the first contract.ControlStop
	stateEnded    // the rest of its output is read
)

// Process is one run of fwatchdog.
type Process struct {
	machine *Machine
	spec    Spec
	def     *program.Definition
	command *program.RunCommand // nil except for weir run

	messages chan contract.ControlMessage
	wake     chan struct{}
	calls    chan func() // see inOwner
	// namesOwnPort: the output has named a port of weir run. The readers set it, because each line of an access log may do so.
	namesOwnPort atomic.Bool

	state    state
	watchdog *watchdog
	ports    program.Ports
	began    time.Time
	// trusted is when it may get requests, and reachable fires when it does: see checkAddress.
	trusted   time.Time
	reachable *time.Timer
	// firstLine is where its output begins in the History.
	firstLine int
	reports   reports
	watch     watch
	exposure  exposure
	stop      stopTimers
}

// NewProcess returns a process that has yet to Run. It takes requests already.
func (m *Machine) NewProcess(spec Spec) *Process {
	return &Process{
		machine:  m,
		spec:     spec,
		def:      spec.Def,
		command:  m.cfg.Command,
		messages: make(chan contract.ControlMessage, maxPendingMessages),
		wake:     make(chan struct{}, 1),
		calls:    make(chan func()),
	}
}

// Send passes a message to fwatchdog. contract.ControlStop also begins the time after which that is killed.
func (p *Process) Send(message contract.ControlMessage) {
	select {
	case p.messages <- message:
	default:
	}
}

// Wake wakes a handler that hibernates, and begins its idle time anew.
func (p *Process) Wake() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Run returns when all processes have ended. It sends an Exit before that, also if it has started none.
func (p *Process) Run() {
	if err := p.run(); err != nil {
		p.spec.Notify(Exit{Stage: restart.NoProcess, Status: err.Error()})
	}
}

func (p *Process) run() error {
	m := p.machine
	delay, refusal := p.checkAddress()
	if refusal != nil {
		p.spec.Notify(*refusal)
		return nil
	}
	releasePorts, err := p.reservePorts()
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	defer releasePorts()
	tempDir, err := m.tempDir.add(p.spec.Name + "." + p.spec.UID)
	if err != nil {
		return fmt.Errorf("temporary directory: %w", err)
	}
	defer removeReplicaDir(tempDir)
	secretsDir := ""
	if len(p.def.Secrets) > 0 {
		secretsDir, err = m.provideSecrets(p.def.Secrets, tempDir)
		if err != nil {
			return fmt.Errorf("secrets: %w", err)
		}
		defer removeReplicaDir(secretsDir)
	}

	p.trusted = time.Now().Add(delay)
	p.firstLine = p.spec.History.NextLine()
	env := m.cfg.ReplicaEnviron(p.def, p.ports, tempDir, secretsDir)
	p.watchdog, err = startWatchdog(m.cfg.Fwatchdog, p.def.WorkingDirectory(p.spec.IsOutdated), env)
	if err != nil {
		return fmt.Errorf("start %s in %s: %w", m.cfg.Fwatchdog, p.def.Directory, err)
	}
	p.spec.Notify(Launched{PID: p.watchdog.Pid})
	p.supervise()
	p.spec.Notify(p.explainExit())

	// On Linux, fwatchdog adopts its handler's orphans, and ends them before a regular exit. That saves reading all processes.
	leftNothing := runtime.GOOS == "linux" && p.reports.any && p.watchdog.status.ExitCode() == 0
	if !leftNothing && removeDirectoryAndProcesses(tempDir, p.def.KillGrace, m.forceStop) > 0 {
		p.warnOfKill("a process that it has left")
	}
	return nil
}

// supervise returns when fwatchdog has ended, and its events and output are read.
func (p *Process) supervise() {
	allRead := p.startReading()
	p.began = time.Now()
	p.reachable = time.NewTimer(time.Until(p.trusted) + listenTimeout)
	p.watch.next = time.After(lookInterval)
	silence := time.After(p.machine.MaxSilence)
	var startTimeout <-chan time.Time
	if p.command != nil && p.def.Server {
		startTimeout = time.After(p.command.StartTimeout)
	}
	for p.state != stateEnded {
		select {
		case <-p.watchdog.exited:
			p.state = stateEnded
		case call := <-p.calls:
			call()
		case message := <-p.messages:
			p.forward(message)
		case <-p.wake:
			p.watchdog.write([]byte{0})

		case <-p.reachable.C:
			if p.exposure.cause == "" {
				p.spec.Notify(Reachable{Ports: p.ports})
			}
		case <-p.watch.changed:
			p.watch.lookSoon()
		case <-p.watch.next:
			p.look()
		case <-p.exposure.nextCheck:
			p.checkExposure()
		case <-startTimeout:
			p.reportStartTimeout()
		case <-silence:
			p.warnOfOldWatchdog()

		case <-p.stop.forced:
			p.hurry()
		case <-p.stop.killProgram:
			p.killProgram()
		case <-p.stop.killWatchdog:
			p.killWatchdog()
		}
	}
	p.finishReading(allRead)
}

// warn sends a Warning about this replica.
func (p *Process) warn(reason, format string, args ...any) {
	p.spec.Notify(Warning{Reason: reason, Message: p.spec.Name + ": " + fmt.Sprintf(format, args...)})
}

func (p *Process) warnOfOldWatchdog() {
	if !p.reports.acceptsControl {
		p.warn("OldWatchdog", "%s does not talk to weir, so it is probably too old. Install the fwatchdog that belongs to this weir", p.machine.cfg.Fwatchdog)
	}
}

// labels returns the latest labels of the function, which a reload changes without a new process.
func (p *Process) labels() *function.Spec {
	if e := p.machine.fleet.Get(p.def.Ref); e != nil {
		return &e.Function().Spec
	}
	return &p.def.Spec
}
