package program

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// RunCommand has the settings for weir run, whose function is a command that the user has typed and watches.
// Messages name the flags of weir run. Requests fail after the first start that fails, and the next
// start is left to a later request.
type RunCommand struct {
	// Environ is the whole environment of the handler, except for what ReplicaEnviron adds. It does not configure fwatchdog.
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

// FixedPort returns ServerPort, and 0 also if c is nil.
func (c *RunCommand) FixedPort() int {
	if c == nil {
		return 0
	}
	return c.ServerPort
}

// SettingAdvice tells the user how to change a setting of fwatchdog. c may be nil.
func (c *RunCommand) SettingAdvice(name, value string) string {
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

// OwnPortAdvice is for a server that may need one of weir's ports.
func (c *RunCommand) OwnPortAdvice() string {
	var ports []string
	for _, port := range c.OwnPorts {
		ports = append(ports, strconv.Itoa(port))
	}
	return fmt.Sprintf("If it needs port %s, weir has it: start weir run with --port %d", strings.Join(ports, " or "), c.SparePort)
}

var leadingAssignment = regexp.MustCompile(`^\s*\w+=`)

// ProgramName returns the first word of the command, or "" if that sets a variable, which may be a secret.
func (d *Definition) ProgramName() string {
	words := strings.Fields(d.command())
	if len(words) == 0 || leadingAssignment.MatchString(words[0]) {
		return ""
	}
	return strings.Trim(words[0], `'"`)
}

// MissingProgramAdvice is for a command that cannot be started. Clients may see it.
func (d *Definition) MissingProgramAdvice() string {
	if leadingAssignment.MatchString(d.command()) {
		return "No shell runs fprocess, so set variables under environment, and not before the program"
	}
	return "Correct the command, install the program, or run chmod +x on it"
}
