package local

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/proctable"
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
	// maxRebuildTime ends the wait for a command that keeps working, because it may restart a crashing server without a pause.
	maxRebuildTime = 10 * time.Minute
	// outagePollInterval is how soon a repair is noticed.
	outagePollInterval = 100 * time.Millisecond
)

const (
	reasonProgramMissing = "ProgramMissing"
	reasonPortAmbiguous  = "PortAmbiguous"
)

// outageClock measures an outage without the time in which the command works, as a compiler does. The zero value means no outage.
type outageClock struct {
	began, sampled time.Time
	quiet          time.Duration
}

// hasRunOut takes a sample of the fwatchdog pid, and reports whether the patience is used up. It counts threads that wait for
// a processor rather than CPU time, of which a compiler gets little on a busy machine.
func (c *outageClock) hasRunOut(pid int, patience time.Duration) bool {
	now := time.Now()
	if c.began.IsZero() {
		c.began, c.sampled = now, now
	}
	if c.quiet >= patience || now.Sub(c.began) >= max(patience, maxRebuildTime) {
		return true
	}
	if threads, _ := proctable.CountRunnable(pid); threads == 0 {
		c.quiet += now.Sub(c.sampled)
	}
	c.sampled = now
	return false
}

// watchOutages reports outages and their ends until done is closed. began is when the process was started.
func (s *watchdogSession) watchOutages(began time.Time, ports ports, done <-chan struct{}) {
	p := s.r.workload.provider
	var outage outageClock
	var firstStart time.Duration
	for {
		pod, changed := p.findPod(s.r)
		isDown := pod != nil && pod.State() == fleet.PodStarting
		if firstStart == 0 && s.isServerFound() {
			firstStart = time.Since(began)
		}
		switch problem, patience := s.findOutage(isDown, firstStart); {
		case problem.reason == "" && !outage.began.IsZero():
			outage = outageClock{}
			s.endOutage()
		case problem.reason == "":
		case !outage.hasRunOut(s.process.Pid, patience):
		case problem.reason == reasonNotListening && s.mayOnlyFailReadyPath(ports):
			outage = outageClock{}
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
	rivalPorts := s.rivalPorts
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
	if rivalPorts != "" {
		advice := ", and one may be an admin page; " + contract.PortAdvice()
		return startProblem{reason: reasonPortAmbiguous, text: "the server has HTTP ports at " + rivalPorts + advice, public: "the server has several HTTP ports" + advice}, 0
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
func (s *watchdogSession) mayOnlyFailReadyPath(ports ports) bool {
	if lookupSetting(s.r.def.environment, "ready_path") == "" {
		return false
	}
	network, addresses := s.serverAddresses(ports)
	return len(addresses) == 0 || slices.ContainsFunc(addresses, func(address string) bool {
		c, err := net.DialTimeout(network, address, time.Second)
		if err == nil {
			_ = c.Close()
		}
		return err == nil || os.IsTimeout(err)
	})
}

// serverAddresses returns where the server may listen, or nothing if weir knows neither its port on this machine nor its socket.
func (s *watchdogSession) serverAddresses(ports ports) (network string, addresses []string) {
	upstream := expandPort(lookupSetting(s.r.def.environment, "http_upstream_url", "upstream_url"), ports.handler)
	if u, err := url.Parse(upstream); err == nil && u.Scheme == "unix" {
		return "unix", []string{u.Path}
	}
	s.mu.Lock()
	s.r.workload.provider.mu.Lock()
	port := cmp.Or(s.r.def.port.fixed, s.given, localPortOfURL(upstream))
	s.r.workload.provider.mu.Unlock()
	s.mu.Unlock()
	if port == 0 {
		return "", nil
	}
	addresses = []string{net.JoinHostPort(loopbackAddress, strconv.Itoa(port)), net.JoinHostPort("::1", strconv.Itoa(port))}
	for _, l := range proctable.TCPListeners(uint16(port)) { // a server may listen only at the address of the machine's name
		addresses = append(addresses, l.Address.String())
	}
	return "tcp", addresses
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

// programName returns the first word of the command, or "" if that sets a variable, which may be a secret.
func (d *functionDefinition) programName() string {
	words := strings.Fields(lookupSetting(d.environment, "function_process", "fprocess"))
	if len(words) == 0 || leadingAssignment.MatchString(words[0]) {
		return ""
	}
	return strings.Trim(words[0], `'"`)
}

// missingProgramAdvice is for a command that cannot be started. Clients may see it.
func (r *replica) missingProgramAdvice() string {
	if leadingAssignment.MatchString(lookupSetting(r.def.environment, "function_process", "fprocess")) {
		return "No shell runs fprocess, so set variables under environment, and not before the program"
	}
	return "Correct the command, install the program, or run chmod +x on it"
}
