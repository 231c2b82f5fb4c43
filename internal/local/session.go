package local

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/process"
)

// watchdogSession follows the start of one process, and explains why it does not serve.
type watchdogSession struct {
	r       *replica
	process *os.Process
	events  syscall.RawConn
	// trusted is when the replica may get requests, and publish fires when it does: see checkUpstreamPortFree.
	trusted time.Time
	publish *time.Timer
	// firstLine is where the output of the process begins in the logHistory.
	firstLine int

	mu           sync.Mutex
	hasEvents    bool
	partial      []byte   // the beginning of the next event
	open         bool     // fwatchdog has opened its own ports
	given        int      // PORT
	handlerPort  int      // the PORT that weir has reserved
	serverPort   int      // where the server gets its requests, once it listens on a TCP port of this machine
	exposure     string   // why stopIfExposed has stopped the process
	listens      bool     // fwatchdog has found the server
	starting     bool     // between EventStarting and EventStarted
	missing      string   // of the last EventProgramMissing, until EventProgramFound or until the replica is ready again
	rivalPorts   string   // of the last EventPortAmbiguous, until EventServing
	slowToListen bool     // the status has said that it does not listen
	readyStatus  int      // of the last EventNotReady
	addressTaken bool     // by another replica
	oomKilled    bool     // fwatchdog has sent EventOutOfMemory
	wanted       int      // the port that the handler has named as in use, or 0
	namesOwnPort bool     // its output has named a port of weir run
	unusable     string   // of the last EventSlowStart
	elsewhere    string   // likewise
	failures     []string // messages that are to be printed when their line arrives
}

// readEvents handles the events that have arrived, and reports whether there can be no more. The caller holds mu.
func (s *watchdogSession) readEvents(fd uintptr) (ended bool) {
	for buffer := make([]byte, 4096); ; {
		n, err := unix.Read(int(fd), buffer)
		if n <= 0 {
			return err != unix.EAGAIN
		}
		lines := bytes.Split(append(s.partial, buffer[:n]...), []byte("\n"))
		s.hasEvents, s.partial = true, lines[len(lines)-1]
		for _, line := range lines[:len(lines)-1] {
			if e := (contract.Event{}); json.Unmarshal(line, &e) == nil {
				s.handleEvent(e)
			}
		}
	}
}

// readPendingEvents handles the events that were written before the current line of output. The caller holds mu.
func (s *watchdogSession) readPendingEvents() {
	_ = s.events.Control(func(fd uintptr) { s.readEvents(fd) })
}

// send never blocks. The socket's buffer suffices, because weir waits for answers. It needs no lock.
func (s *watchdogSession) send(message contract.ControlMessage) {
	line, _ := json.Marshal(message) // never fails
	_ = s.events.Control(func(fd uintptr) { _, _ = unix.Write(int(fd), append(line, '\n')) })
}

// handleEvent acts on an event. The caller holds mu.
func (s *watchdogSession) handleEvent(e contract.Event) {
	p, command := s.r.workload.provider, s.r.workload.provider.cfg.Command
	if s.r.def.hibernateAfter > 0 && slices.Contains(sleepEvents, e.Kind) {
		p.recordSleepEvent(s.r, e)
	}
	p.scheduler.onEvent(s, e)
	switch waited := time.Duration(e.Seconds) * time.Second; {
	case e.Kind == contract.EventListening:
		s.open = true
		p.setStderrToken(s.r, e.Text)
		s.publish.Reset(time.Until(s.trusted))
	case e.Kind == contract.EventProgramMissing:
		s.missing = fmt.Sprintf("%.300s", e.Text)
		p.reportMissingProgram(s.r, s.missing)
	case e.Kind == contract.EventProgramFound:
		s.missing = ""
	case e.Kind == contract.EventOutOfMemory:
		s.oomKilled = true
	case e.Kind == contract.EventStarting:
		s.given = e.Port
		s.starting = true
	case e.Kind == contract.EventSlowStart:
		s.unusable, s.elsewhere = e.Unusable, e.Elsewhere
		s.slowToListen = true
		p.setStartProblem(s.r, startProblem{reason: reasonNotListening, text: s.notListeningText(waited)}, false)
	case e.Kind == contract.EventLoading:
		s.listens = true
		text := fmt.Sprintf("the server listens, but has accepted no connection after %s, so it is probably still loading", waited)
		p.setStartProblem(s.r, startProblem{reason: reasonNotReady, text: text}, false)
	case e.Kind == contract.EventStarted:
		s.starting = false
	case e.Kind == contract.EventOutsideRoute:
		p.setVisitorError(s.r, fmt.Sprintf("%.400s", e.Text))
	case e.Kind == contract.EventServing && command != nil && e.Port != 0 && slices.Contains(command.OwnPorts, e.Port):
		// Some systems allow that for another address. fwatchdog would forward requests to weir.
		s.listens = false
		s.r.sawAddrInUse.Store(true)
		_ = s.process.Kill()
	case e.Kind == contract.EventServing:
		s.listens = true
		s.serverPort = cmp.Or(e.Port, s.r.def.upstreamPort, s.handlerPort)
		s.stopIfExposed()
		s.rivalPorts = ""
		if e.Port == 0 {
			break // upstream_url has told the port already
		}
		if e.Port == s.given && command.serverPort() == 0 {
			e.Port = 0
		}
		p.setServerPort(s.r, e.Port)
	case e.Kind == contract.EventPortAmbiguous:
		s.rivalPorts = fmt.Sprintf("%.200s", e.Text)
	case e.Kind == contract.EventNotReady:
		s.readyStatus = e.Status
	case e.Kind == contract.EventBusy:
		p.setBusyReason(s.r, fmt.Sprintf("%.300s", e.Text), e.HasSlot)
	case e.Kind == contract.EventAddressTaken:
		s.addressTaken = true
	case e.Kind == contract.EventKilled:
		s.r.reportKill("the program")
	case e.Kind == contract.EventFailure && e.Repeats: // recordSleepEvent has told it
	case e.Kind == contract.EventFailure && p.cfg.Brief != nil:
		first, _, _ := strings.Cut(e.Text, "\n")
		s.failures = append(s.failures, first)
	}
}

// notListeningText describes a handler that runs, but does not serve. The caller holds mu.
func (s *watchdogSession) notListeningText(waited time.Duration) string {
	if s.elsewhere != "" {
		return fmt.Sprintf("the server listens only at %.200s after %s, not at its %s. Unless it is still starting, remove that setting, so that weir finds the port",
			s.elsewhere, waited, contract.SettingName("upstream_url"))
	}
	if port := s.r.workload.provider.cfg.Command.serverPort(); port != 0 && s.unusable != "" {
		return fmt.Sprintf("the server listens on %.200s, but not on port %d: correct --server-port, or leave it out", s.unusable, port)
	}
	problem, advice := fmt.Sprintf("the program has opened no port after %s", waited), ". "+s.modeAdvice()
	if s.unusable != "" {
		problem, advice = fmt.Sprintf("the program serves no HTTP after %s; it listens only on %.200s", waited, s.unusable), ""
	}
	if s.r.sawAddrInUse.Load() && !s.listens {
		advice = ". " + s.r.portAdvice(s.wanted)
	} else if command := s.r.workload.provider.cfg.Command; command != nil {
		advice = ". " + command.ownPortAdvice() + advice
	}
	return problem + advice
}

func (s *watchdogSession) modeAdvice() string {
	if s.r.workload.provider.cfg.Command != nil {
		return "If it reads stdin and writes stdout, add --mode streaming"
	}
	return "If it reads stdin and writes stdout, remove mode: http"
}

// reportStartTimeout makes requests fail if the server has not started. It may still do so.
func (s *watchdogSession) reportStartTimeout(after time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.listens {
		text := s.notListeningText(after) + ". If it needs more time, raise --start-timeout"
		s.r.workload.provider.setStartProblem(s.r, startProblem{reason: reasonNotListening, text: text}, true)
	}
}

// startProblem is why a running process does not serve. The zero value means that no reason is known.
type startProblem struct {
	reason, text string
	// public replaces text for clients, if that has paths.
	public string
}

const (
	reasonNotListening = "NotListening"
	reasonNotReady     = "NotReady" // it listens, but still loads, or its ready_path fails
)

// setStartProblem records a problem. With fail, requests no longer wait for the replica, and only another failure replaces it.
func (p *Provider) setStartProblem(r *replica, problem startProblem, fail bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.stopping || r.backOff || r.workload.isStarted(r) {
		return
	}
	if r.failure != "" && !fail {
		return
	}
	failure := cmp.Or(problem.public, problem.text)
	newFailure := fail && r.failure != failure
	if newFailure || r.problem.reason != problem.reason {
		p.Event(r.def.ref, function.Event{Warning: true, Reason: problem.reason, Message: r.name + ": " + problem.text})
	} else if r.problem == problem {
		return
	}
	r.problem = problem
	if fail {
		r.failure = failure
	}
	r.workload.publish()
}

// setVisitorError records function.Function.VisitorError. It outlasts the replica, but not its version.
func (p *Provider) setVisitorError(r *replica, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := r.workload; r.def.sameProcess(w.def) {
		w.visitorError, w.visitorErrorRevision = text, w.revision
		w.publish()
	}
}

func (p *Provider) setStderrToken(r *replica, token string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.stderrAccessToken = token
	if r.ports != nil { // see listenTimeout
		r.workload.publish()
	}
}

func (s *watchdogSession) hasReportedOOMKill() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.oomKilled
}

// The exit codes of fwatchdog and of shells for a program that cannot be started.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// exitError is the end of a process, with what the user can do about it. Clients may see it.
type exitError struct {
	status string
	advice string
	// exposure is not empty if weir has stopped the process; see exposure.go.
	exposure string
	// early is true if fwatchdog has failed before it opened its ports, served if the server had listened, and
	// inUse if it has failed to listen because of an address.
	early, served, inUse bool
	// succeeded is true if it has served a request without a failure, and clean if its exit code is 0.
	succeeded, clean bool
	// hadRequest is true if it has taken a request, whatever became of that.
	hadRequest bool
	// oomKilled is true if the kernel has killed the handler for lack of memory.
	oomKilled bool
	// output is the end of what it has written, and program what could not be started. Clients must see neither.
	output  function.Output
	program string
}

func (e *exitError) Error() string { return e.status }

// explainExit describes the end of the process.
func (s *watchdogSession) explainExit(status process.Status) *exitError {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := &exitError{status: "ended with " + status.String(), early: !s.open && status.Code == 1, clean: status.ExitCode() == 0}
	e.output = s.r.workload.history.lastOutput(s.r.name, s.firstLine)
	e.oomKilled = status.OOM
	e.exposure = s.exposure
	e.served = s.listens && time.Now().After(s.trusted) || !s.r.def.server
	switch {
	case s.addressTaken:
		e.served = false
		e.inUse, e.advice = true, s.r.addressConflictAdvice()
	case e.served: // whatever it has printed, it has got its port
	case s.r.sawAddrInUse.Load():
		e.inUse, e.advice = true, s.r.portAdvice(s.wanted)
	case status.Code == exitNotFound, status.Code == exitNotExecutable:
		e.advice = "A program is missing or not executable. " + s.r.missingProgramAdvice()
		if len(e.output) == 0 || e.output[0].Source == sourceNames[sourceWatchdog] { // a shell would have named another one
			e.program = s.r.def.programName()
		}
	case s.namesOwnPort:
		e.advice = s.r.workload.provider.cfg.Command.ownPortAdvice()
	case status.ExitCode() == 0:
		// Express calls the callback of listen also after an error, and then exits like this.
		e.advice = "It has opened no port. " + s.r.portAdvice(0) + ". " + s.modeAdvice()
	}
	return e
}

// ownPortAdvice is for a server that may need one of weir's ports.
func (c *RunCommand) ownPortAdvice() string {
	var ports []string
	for _, port := range c.OwnPorts {
		ports = append(ports, strconv.Itoa(port))
	}
	return fmt.Sprintf("If it needs port %s, weir has it: start weir run with --port %d", strings.Join(ports, " or "), c.SparePort)
}

// portAdvice is for a server that cannot get its port. wanted is the port that its error names, or 0.
func (r *replica) portAdvice(wanted int) string {
	p := r.workload.provider
	p.mu.Lock()
	fixed := r.def.port.fixed
	p.mu.Unlock()
	const advice = "stop that program, or let the server listen on $PORT"
	switch command := p.cfg.Command; {
	case command != nil && wanted != 0 && slices.Contains(command.OwnPorts, wanted):
		return fmt.Sprintf("It needs port %d, but weir has it: start weir run with --port %d", wanted, command.SparePort)
	case command != nil && wanted != 0 && PortInUse(wanted):
		fixed = wanted
		fallthrough
	case fixed != 0 && PortInUse(fixed):
		return fmt.Sprintf("Its port %d is in use by another program: %s", fixed, advice)
	case fixed != 0:
		return fmt.Sprintf("Its port %d may be blocked for a minute after its last run: let the server set SO_REUSEADDR, or listen on $PORT", fixed)
	case command != nil:
		return command.ownPortAdvice() + ". If its port is in use by another program, " + advice
	}
	return "Its port may be in use by another program, or by weir itself (WEIR_LISTEN, WEIR_METRICS_LISTEN, WEIR_DASHBOARD_LISTEN): " + advice
}
