package child

import (
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/local/restart"
)

// The exit codes of fwatchdog and of shells for a program that cannot be started.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// Exit is the end of a process, with what the user can do about it.
type Exit struct {
	// Stage leaves out restart.Ready and restart.Requested, which only the owner knows.
	Stage  restart.Stage
	Ending restart.Ending
	// Status and Advice may be shown to clients, except at restart.NoProcess, when Status has paths.
	Status, Advice string
	// Output is the end of what it has written, and Program what could not be started. Clients must see neither.
	Output  function.Output
	Program string
	// AddressTaken: another replica has its address. Advice is empty then.
	AddressTaken bool
	// MayConflict: it could not listen, maybe because of another replica of its function.
	MayConflict bool
	// Killed: it has ended with SIGKILL. OOMCounted: the kernel has counted an OOM kill that no other exit explains.
	Killed, OOMCounted bool
}

// explainExit describes the end of fwatchdog.
func (p *Process) explainExit() Exit {
	r, status := &p.reports, p.watchdog.status
	e := Exit{
		Stage:        p.reachedStage(),
		Output:       p.spec.History.LastOutput(p.spec.Name, p.firstLine),
		AddressTaken: r.addressTaken,
		Killed:       status.ExitCode() == 128+int(unix.SIGKILL),
	}
	if e.Killed {
		kills, _ := p.machine.kills.TakeUnattributed(1)
		e.OOMCounted = kills > 0
	}
	// The kernel counts the kills of all replicas together. weir's count may include an old kill of some worker, and
	// fwatchdog's a recent one of a neighbor, so an exit is called an OOM kill only if both agree.
	status.OOM = e.OOMCounted && r.oomKilled
	e.Status = "ended with " + status.String()
	e.Ending = p.ending(status)

	switch {
	case e.Ending == restart.Exposed:
		e.Advice = p.exposure.cause
	case r.addressTaken:
		e.MayConflict = true
	case e.Stage >= restart.Listening: // whatever it has printed, it has got its port
	case r.addressInUse:
		e.MayConflict = true
		e.Advice = p.portAdvice(r.wanted)
	case status.Code == exitNotFound, status.Code == exitNotExecutable:
		e.Advice = "A program is missing or not executable. " + p.def.MissingProgramAdvice()
		if len(e.Output) == 0 || e.Output[0].Source == sourceNames[sourceWatchdog] { // a shell would have named another one
			e.Program = p.def.ProgramName()
		}
	case p.namesOwnPort.Load():
		e.Advice = p.command.OwnPortAdvice()
	case e.Ending == restart.Clean:
		// Express calls the callback of listen also after an error, and then exits like this.
		e.Advice = "It has opened no port. " + p.portAdvice(0) + ". " + p.modeAdvice()
	}
	e.MayConflict = e.MayConflict && e.Ending != restart.LostPort && !PortInUse(p.ports.Handler)
	return e
}

func (p *Process) reachedStage() restart.Stage {
	pod := p.machine.fleet.FindPod(p.def.Ref, p.spec.UID)
	hasListened := p.reports.listens && time.Now().After(p.trusted)
	switch {
	case pod != nil && pod.HasServed():
		return restart.Served
	case p.reports.addressTaken:
		return restart.Starting
	case hasListened, !p.def.Server:
		return restart.Listening
	}
	return restart.Starting
}

func (p *Process) ending(status process.Status) restart.Ending {
	switch {
	case !p.reports.open && status.Code == 1:
		return restart.LostPort
	case p.exposure.cause != "":
		return restart.Exposed
	case status.OOM:
		return restart.OOMKilled
	case status.ExitCode() == 0:
		return restart.Clean
	}
	return restart.Crashed
}

// Describe converts an exit for the status.
func (e Exit) Describe(runTime time.Duration) *function.ProcessExit {
	summary := fmt.Sprintf("%s: %s after %s", time.Now().UTC().Format(time.RFC3339), e.Status, runTime.Round(time.Millisecond))
	if e.Program != "" {
		summary += fmt.Sprintf(", without starting %.100q", e.Program)
	}
	return &function.ProcessExit{Summary: summary + e.AdviceSuffix(), Output: e.Output, Lines: e.Output.Lines()}
}

// AdviceSuffix returns the advice for the end of a message.
func (e Exit) AdviceSuffix() string {
	if e.Advice == "" {
		return ""
	}
	return ". " + e.Advice
}

// OutputSuffix returns output in one line, for the end of a message.
func OutputSuffix(output function.Output) string {
	if len(output) == 0 {
		return ""
	}
	var lines []string
	for _, line := range output.Lines() {
		if text := strings.TrimSpace(line); text != "" {
			lines = append(lines, text)
		}
	}
	return "; last output: " + strings.Join(lines, " | ")
}
