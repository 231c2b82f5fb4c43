package child

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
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
)

// lookForOutage reports an outage when the patience for it is used up, and its end.
func (p *Process) lookForOutage(pod *fleet.Pod, isDown bool) {
	w := &p.watch
	if w.firstStart == 0 && p.isServerFound() {
		w.firstStart = time.Since(p.began)
	}
	problem, patience := p.findOutage()
	switch {
	case !isDown || problem.Reason == "":
		p.endOutage()
	case !w.outage.HasRunOut(time.Now(), p.works(), patience):
	case problem.Reason == reasonNotListening && p.mayOnlyFailReadyPath():
		p.endOutage()
	default:
		p.spec.Notify(Down{Problem: problem, Fails: true})
		pod.Recheck() // its probes have become rare
	}
}

func (p *Process) endOutage() {
	if p.watch.outage.HasBegun() {
		p.watch.outage = restart.Clock{}
		p.reports.missing = ""
		p.spec.Notify(Recovered{})
	}
}

func (p *Process) isServerFound() bool { return p.reports.listens && !p.reports.starting }

// findOutage returns why a replica that is down has failed, if it has, and how long requests may wait for it.
func (p *Process) findOutage() (_ Problem, patience time.Duration) {
	holdTimeout := p.labels().HoldTimeout // 0 unless the user has set it
	if missing := p.reports.missing; missing != "" {
		advice := ". " + p.def.MissingProgramAdvice()
		problem := Problem{Reason: reasonProgramMissing, Text: missing + advice, Public: "its program is missing or not executable" + advice}
		return problem, max(missingProgramPatience, holdTimeout)
	}
	if !p.isServerFound() {
		return Problem{}, 0
	}
	if rivals := p.reports.rivalPorts; rivals != "" {
		advice := ", and one may be an admin page; " + contract.PortAdvice()
		return Problem{Reason: reasonPortAmbiguous, Text: "the server has HTTP ports at " + rivals + advice, Public: "the server has several HTTP ports" + advice}, 0
	}
	setting := "weir/hold-timeout"
	patience = closedPortPatience
	if p.command != nil {
		setting = "--start-timeout"
		patience = p.command.StartTimeout
	}
	patience = max(patience, holdTimeout, 2*p.watch.firstStart.Round(time.Second))
	text := fmt.Sprintf("the server has not listened for %s, although its command still runs, so it has probably crashed. "+
		"Correct the error in its output. If a reload needs more time, raise %s", patience, setting)
	return Problem{Reason: reasonNotListening, Text: text}, patience
}

// mayOnlyFailReadyPath reports whether a server that is not ready may still listen, as during maintenance.
// It connects, because PortInUse could take the port from a server that is about to open it.
func (p *Process) mayOnlyFailReadyPath() bool {
	if p.def.Setting("ready_path") == "" {
		return false
	}
	network, addresses := p.serverAddresses()
	return len(addresses) == 0 || slices.ContainsFunc(addresses, func(address string) bool {
		c, err := net.DialTimeout(network, address, time.Second)
		if err == nil {
			_ = c.Close()
		}
		return err == nil || os.IsTimeout(err)
	})
}

// serverAddresses returns where the server may listen, or nothing if weir knows neither its port on this machine nor its socket.
func (p *Process) serverAddresses() (network string, addresses []string) {
	upstream := program.ExpandPort(p.def.UpstreamURL(), p.ports.Handler)
	if u, err := url.Parse(upstream); err == nil && u.Scheme == "unix" {
		return "unix", []string{u.Path}
	}
	port := cmp.Or(p.spec.FixedPort, p.reports.given, program.LocalPortOfURL(upstream))
	if port == 0 {
		return "", nil
	}
	addresses = []string{net.JoinHostPort(program.LoopbackAddress, strconv.Itoa(port)), net.JoinHostPort("::1", strconv.Itoa(port))}
	for _, l := range proctable.TCPListeners(uint16(port)) { // a server may listen only at the address of the machine's name
		addresses = append(addresses, l.Address.String())
	}
	return "tcp", addresses
}
