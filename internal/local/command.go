package local

import (
	"slices"
	"strings"
	"time"
)

// RunCommand has the settings for weir run, whose function is a command that the user has typed and watches.
// Messages name the flags of weir run. Requests fail after the first start that fails, and the next
// start is left to a later request.
type RunCommand struct {
	// Environ is the whole environment of the handler, except for what replicaEnviron adds. It does not configure fwatchdog.
	Environ []string
	// Variables are added to Environ after $PORT is replaced in them, as in a stack file.
	Variables []string
	// ServerPort is the fixed port of the server, or 0 to find it.
	ServerPort int
	// StartTimeout is how long requests wait for the server to listen.
	StartTimeout time.Duration
	// OwnPorts are the ports of weir, and SparePort is one to suggest in their place.
	OwnPorts  []int
	SparePort int
}

// serverPort returns 0 also if c is nil.
func (c *RunCommand) serverPort() int {
	if c == nil {
		return 0
	}
	return c.ServerPort
}

// settingAdvice tells the user how to change a setting of fwatchdog. c may be nil.
func (c *RunCommand) settingAdvice(name, value string) string {
	if c == nil {
		return "set " + name + "=" + value + " in the function's environment"
	}
	return "start weir run with --env " + name + "=" + value
}

// commandLine returns the line that fwatchdog splits into these words.
func commandLine(words []string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\n\\'\"") {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

const (
	// crashLoopWindow is how soon after a failed start of a Command another one means that calls keep it starting.
	crashLoopWindow = 2 * time.Second
	// maxCommandRestartDelay limits how long callers then get the last error, although the user may have corrected it.
	maxCommandRestartDelay = 8 * time.Second
)

// initialRestartDelay returns the delay from which those of a new replica grow.
func (p *Provider) initialRestartDelay(r *replica) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.created.Sub(r.workload.zeroedAt) > crashLoopWindow {
		return 0
	}
	return min(r.workload.zeroedDelay, maxCommandRestartDelay/2)
}

// ReasonStartFailed is the function.Function.Reason of a Command that is at zero after a failed start.
const ReasonStartFailed = "StartFailed"

// scaleToZeroAfterFailure scales a Command's function to zero after a failed start, so that the next request tries the
// user's correction at once, and the terminal does not fill with the same error.
func (p *Provider) scaleToZeroAfterFailure(r *replica, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !r.stopping && !slices.ContainsFunc(r.workload.active, r.workload.isStarted) {
		r.workload.zeroedAt, r.workload.zeroedDelay = time.Now(), delay
		r.workload.failedStart = r.workload.zeroedAt.UTC().Format(time.RFC3339) + ": " + r.failure
		if len(r.exit.Output) > 0 {
			r.workload.failedStart += "; last output: " + oneLine(r.exit.Output)
		}
		r.workload.failedExit = r.exit
		r.workload.resize(0)
	}
}
