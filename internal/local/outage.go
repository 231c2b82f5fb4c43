package local

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// A replica's process can run on although its program has failed: fwatchdog waits for a missing program to appear,
// and a reloader such as nodemon waits for the next edit. Such an outage looks like a build or a reload at first, so
// requests wait for a while. After that they fail with the cause, and the idle time applies, until the replica is ready again.

const (
	// missingProgramPatience lets a compiler or an installer replace the program.
	missingProgramPatience = 5 * time.Second
	// closedPortPatience is the default of weir run's --start-timeout.
	closedPortPatience = 30 * time.Second
	// outagePollInterval is how soon a repair is noticed.
	outagePollInterval = 100 * time.Millisecond
)

const reasonProgramMissing = "ProgramMissing"

// watchOutages reports outages and their ends until done is closed. began is when the process was started.
func (s *watchdogSession) watchOutages(began time.Time, done <-chan struct{}) {
	p := s.r.workload.provider
	var since time.Time // zero without an outage
	var firstStart time.Duration
	for {
		pod, changed := p.findPod(s.r)
		isDown := pod != nil && pod.State() == fleet.PodStarting
		if firstStart == 0 && s.isServerFound() {
			firstStart = time.Since(began)
		}
		switch problem, patience := s.findOutage(isDown, firstStart); {
		case problem.reason == "" && !since.IsZero():
			since = time.Time{}
			s.endOutage()
		case problem.reason == "":
		case since.IsZero():
			since = time.Now()
		case time.Since(since) < patience:
		case problem.reason == reasonNotListening && s.mayOnlyFailReadyPath():
			since = time.Time{}
			s.endOutage()
		default:
			p.setStartProblem(s.r, problem, true)
			pod.Recheck() // its probes have become rare
		}
		if !isDown && changed != nil {
			select {
			case <-done:
			case <-changed:
			}
		}
		select {
		case <-done:
			return
		case <-time.After(outagePollInterval):
		}
	}
}

// findPod returns the Fleet's pod for the current process of r, and a channel that is closed at its next change. Both may be nil.
func (p *Provider) findPod(r *replica) (_ *fleet.Pod, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.fleet.Get(r.def.ref)
	if e == nil {
		return nil, nil
	}
	changed = e.Changed()
	for _, pod := range e.Pods() {
		if pod.Info().UID == r.uid {
			return pod, changed
		}
	}
	return nil, changed
}

func (s *watchdogSession) isServerFound() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listens && !s.starting
}

// findOutage returns why a replica is down, if its program has failed, and how long requests may wait for it.
func (s *watchdogSession) findOutage(isDown bool, firstStart time.Duration) (_ startProblem, patience time.Duration) {
	if !isDown {
		return startProblem{}, 0
	}
	s.mu.Lock()
	missing := s.missing
	s.mu.Unlock()
	p := s.r.workload.provider
	p.mu.Lock()
	holdTimeout := s.r.workload.def.spec.HoldTimeout // 0 unless the user has set it
	p.mu.Unlock()
	if missing != "" {
		advice := ". " + s.r.missingProgramAdvice()
		problem := startProblem{reason: reasonProgramMissing, text: missing + advice, public: "its program is missing or not executable" + advice}
		return problem, max(missingProgramPatience, holdTimeout)
	}
	if !s.isServerFound() {
		return startProblem{}, 0
	}
	setting := "weir/hold-timeout"
	patience = closedPortPatience
	if command := p.cfg.Command; command != nil {
		setting = "--start-timeout"
		patience = command.StartTimeout
	}
	patience = max(patience, holdTimeout, 2*firstStart.Round(time.Second))
	text := fmt.Sprintf("the server has not listened for %s, although its command still runs, so it has probably crashed. "+
		"Correct the error in its output. If a reload needs more time, raise %s", patience, setting)
	return startProblem{reason: reasonNotListening, text: text}, patience
}

// mayOnlyFailReadyPath reports whether a server that is not ready may still listen, as during maintenance.
// It connects, because PortInUse could take the port from a server that is about to open it.
func (s *watchdogSession) mayOnlyFailReadyPath() bool {
	if lookupSetting(s.r.def.environment, "ready_path") == "" {
		return false
	}
	s.mu.Lock()
	s.r.workload.provider.mu.Lock()
	port := cmp.Or(s.r.def.port.fixed, s.given)
	s.r.workload.provider.mu.Unlock()
	s.mu.Unlock()
	if port == 0 {
		return true
	}
	return slices.ContainsFunc([]string{loopbackAddress, "::1"}, func(host string) bool {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(host, strconv.Itoa(port)), time.Second)
		if err == nil {
			_ = c.Close()
		}
		return err == nil || os.IsTimeout(err)
	})
}

// endOutage lets requests wait for the replica again.
func (s *watchdogSession) endOutage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missing = ""
	p := s.r.workload.provider
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.r.problem.reason != "" && !s.r.backOff {
		s.r.problem = startProblem{}
		s.r.failure = ""
		s.r.workload.publish()
	}
}

var leadingAssignment = regexp.MustCompile(`^\s*\w+=`)

// missingProgramAdvice is for a command that cannot be started. Clients may see it.
func (r *replica) missingProgramAdvice() string {
	if leadingAssignment.MatchString(lookupSetting(r.def.environment, "function_process", "fprocess")) {
		return "No shell runs fprocess, so set variables under environment, and not before the program"
	}
	return "Correct the command, install the program, or run chmod +x on it"
}
