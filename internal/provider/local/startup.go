package local

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/function"
)

const (
	// elsewhereTimeout is how long a handler may listen only at other addresses than upstream_url
	// before requests fail.
	elsewhereTimeout = 10 * time.Second
	// maxErrorLines is how many lines of a Command's stderr its callers get.
	maxErrorLines = 5
)

// startup follows the start of one process, and explains why it does not serve.
type startup struct {
	r     *replica
	began time.Time
	// ownPort gets a value if the server listens on a port of weir. Some systems allow that for another address.
	ownPort chan struct{}

	mu       sync.Mutex
	given    int  // PORT
	searches bool // fwatchdog looks for the server's port
	listens  bool // fwatchdog has found the server's port
	inUse    bool // the handler has complained about an address in use
	wanted   int  // the port that it has named then, or 0
	unusable string
	errors   []string // the last lines of stderr
}

// read is called with each line of fwatchdog's stderr.
func (s *startup) read(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, p := parseReport(line), s.r.w.p
	s.inUse, s.wanted = s.inUse || r.inUse, cmp.Or(r.wanted, s.wanted)
	switch {
	case r.given != 0:
		s.given, s.searches = r.given, true
	case r.port != 0 && p.cfg.Command != nil && slices.Contains(p.cfg.Command.OwnPorts, r.port):
		s.inUse = true
		select {
		case s.ownPort <- struct{}{}:
		default:
		}
	case r.port != 0:
		s.listens = true
		if r.port == s.given && p.cfg.Command.serverPort() == 0 {
			r.port = 0
		}
		p.setServerPort(s.r, r.port)
	case r.elsewhere != "":
		problem := fmt.Sprintf("the server listens at %.200s, not at its upstream_url: remove that setting, so that weir finds the port", r.elsewhere)
		p.setProblem(s.r, problem, r.waited >= elsewhereTimeout)
	case r.waited != 0:
		s.unusable = r.unusable
		p.setProblem(s.r, s.notListening(r.waited), false)
	case r.stderr != "" && r.stderr[0] != ' ' && r.stderr[0] != '\t': // not the frames of a stack trace
		s.errors = append(s.errors[max(0, len(s.errors)+1-maxErrorLines):], r.stderr[:min(len(r.stderr), maxLastLine)])
	}
}

// notListening describes a handler that runs, but does not serve. The caller holds mu.
func (s *startup) notListening(waited time.Duration) string {
	if port := s.r.w.p.cfg.Command.serverPort(); port != 0 && s.unusable != "" {
		return fmt.Sprintf("the server listens on %.200s, but not on port %d: correct --server-port, or leave it out", s.unusable, port)
	}
	if s.unusable != "" {
		return fmt.Sprintf("the program serves no HTTP after %s; it listens only on %.200s", waited, s.unusable)
	}
	return fmt.Sprintf("the program has opened no port after %s. %s", waited, s.modeAdvice())
}

func (s *startup) modeAdvice() string {
	if s.r.w.p.cfg.Command != nil {
		return "If it reads stdin and writes stdout, add --mode streaming"
	}
	return "If it reads stdin and writes stdout, remove mode: http"
}

// timeOut makes requests fail if the server has not started. It may still do so.
func (s *startup) timeOut(after time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.listens {
		s.r.w.p.setProblem(s.r, s.notListening(after)+". If it needs more time, raise --start-timeout", true)
	}
}

// setProblem records why a running process does not serve. With fail, requests no longer wait for it.
func (p *Provider) setProblem(r *replica, problem string, fail bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.stopping || r.failure != "" || r.w.isStarted(r) {
		return
	}
	if r.problem == "" || fail && r.problem != problem {
		p.Event(r.def.ref, function.Event{Warning: true, Reason: "NotListening", Message: r.name + ": " + problem})
	}
	if r.problem = problem; fail {
		r.failure = problem
	}
	r.w.publish()
}

// exitError is the end of a process, with what the user can do about it. Clients may see it.
type exitError struct {
	status string
	advice string
	// served is true if the server had listened, and inUse if it has failed because of an address.
	served, inUse bool
	// errors are the last lines of the handler's stderr, if clients may see them.
	errors []string
}

func (e *exitError) Error() string { return e.status }

// explainExit describes the end of the process.
func (s *startup) explainExit(process *watchdogProcess) *exitError {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, command := &exitError{status: "ended with " + process.status.String()}, s.r.w.p.cfg.Command
	if command != nil && command.ShowErrors {
		e.errors = s.errors
	}
	// With upstream_url, fwatchdog does not report when the server listens.
	e.served = s.listens || !s.r.def.server || !s.searches && time.Since(s.began) > stableTime
	switch {
	case s.inUse:
		e.inUse, e.advice = true, s.r.portAdvice(s.wanted)
	case e.served:
	case process.status.ExitCode() == 0 && s.r.def.server:
		// Express calls the callback of listen also after an error, and then exits like this.
		e.advice = "It has opened no port. " + s.r.portAdvice(0) + ". " + s.modeAdvice()
	}
	return e
}

// portAdvice is for a server that cannot get its port. wanted is the port that its error names, or 0.
func (r *replica) portAdvice(wanted int) string {
	p := r.w.p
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
		var ports []string
		for _, port := range command.OwnPorts {
			ports = append(ports, strconv.Itoa(port))
		}
		return fmt.Sprintf("If it needs port %s, weir has it: start weir run with --port %d. If its port is in use by another program, %s",
			strings.Join(ports, " or "), command.SparePort, advice)
	}
	return "Its port may be in use by another program, or by weir itself (WEIR_LISTEN, WEIR_METRICS_LISTEN, WEIR_DASHBOARD_LISTEN): " + advice
}
