package install_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const isFwatchdog = "This program is fwatchdog, not weir"

// link returns a symbolic link with this name to a program, in a directory of its own.
func link(t *testing.T, program, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.Symlink(program, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// runProgram runs a program with only these variables, and returns its output and exit code.
func runProgram(t *testing.T, program string, env []string, args ...string) (output string, code int) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = t.TempDir(), append([]string{"TMPDIR=" + t.TempDir()}, env...)
	p := programtest.Start(t, cmd)
	code = p.Wait()
	return p.FinalLog(), code
}

// `go install github.com/weir-run/weir@VERSION` gives fwatchdog the name weir.
func TestFwatchdogNamedWeir(t *testing.T) {
	fwatchdog := programtest.BuildFwatchdog(t)
	weir := link(t, fwatchdog, "weir")
	for _, c := range []struct {
		program, env, args string
		explains           bool
		code               int
	}{
		{weir, "", "", true, 1},
		{weir, "mode=http", "", true, 1},
		{weir, "", "stauts", true, 1},
		{weir, "", "run -- python3 app.py", true, 1},
		{weir, "fprocess=cat port=x", "up", true, 1},
		{weir, "", "--version", true, 0},
		{weir, "", "--help", true, 0},
		{weir, "", "-f stack.yaml", true, 2},
		// These users know that it is fwatchdog.
		{weir, "fprocess=cat", "--version", false, 0},
		{weir, "fprocess=cat port=x", "left-over", false, 1},
		{weir, "port=x", "-- status", false, 1},
		{weir, "", "-run-healthcheck", false, 1},
		{weir, "", "observe this", false, 1},
		{fwatchdog, "", "", false, 1},
		{fwatchdog, "", "up", false, 1},
	} {
		output, code := runProgram(t, c.program, strings.Fields(c.env), strings.Fields(c.args)...)
		explains := strings.Contains(output, isFwatchdog) && strings.Contains(output, "go install "+module+"/cmd/...@")
		if explains != c.explains || code != c.code {
			t.Errorf("%s %s %s: exit code %d, want %d and explanation %t:\n%s", c.env, filepath.Base(c.program), c.args, code, c.code, c.explains, output)
		}
	}
}

func TestLinkerFlags(t *testing.T) {
	program := programtest.Build(t, "cmd/fwatchdog", "-ldflags", programtest.LinkFlags+" -X main.defaultMode=classic")
	output, _ := runProgram(t, program, nil)
	for _, want := range []string{programtest.Version, programtest.Commit, "in mode classic"} {
		if !strings.Contains(output, want) {
			t.Errorf("want %q in:\n%s", want, output)
		}
	}
}

// A new command of weir belongs in weirCommands of internal/command/fwatchdog.
func TestFwatchdogKnowsCommandsOfWeir(t *testing.T) {
	weir := link(t, programtest.BuildFwatchdog(t), "weir")
	completions := command(t, "", nil, programtest.BuildWeir(t), "__completeNoDesc", "")
	commands := strings.Fields(completions[:strings.LastIndex(completions, ":")])
	if len(commands) == 0 {
		t.Fatalf("no commands in %q", completions)
	}
	for _, name := range commands {
		if output, _ := runProgram(t, weir, []string{"fprocess=cat", "port=x"}, name); !strings.Contains(output, isFwatchdog) {
			t.Errorf("weir %s:\n%s", name, output)
		}
	}
}
