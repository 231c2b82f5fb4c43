package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// newUp returns weir up with a stack file; it is not started yet.
func newUp(t *testing.T, stack string, env ...string) *program {
	p := newProgram(t, append(env, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t))...)
	p.Write("stack.yaml", stack)
	p.Args = []string{"up", "--verbose"}
	return p
}

// launchInTerminal starts weir as the foreground job of a terminal, after the words of prefix.
func (p *program) launchInTerminal(t *testing.T, prefix ...string) (keyboard *os.File) {
	keyboard, stdin := openKeyboard(t)
	words := append(append(prefix, programtest.BuildWeir(t)), p.Args...)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = p.Dir
	cmd.Env = p.Env
	cmd.Stdin = stdin
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	p.Program = programtest.Start(t, cmd)
	p.Ready()
	return keyboard
}

const catStack = "functions: {f: {fprocess: cat}}\n"

func TestUpStopsWithItsTerminal(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{"output on the terminal": `exec "$0" "$@" >&0`, "output in a pipe": `exec "$0" "$@"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newUp(t, catStack)
			keyboard := p.launchInTerminal(t, "sh", "-c", script)
			p.get("/function/f").check(t, http.StatusOK)
			_ = keyboard.Close()
			if code := p.Wait(); code != 0 {
				t.Errorf("exit code %d", code)
			}
			p.CheckLeftovers()
		})
	}
}

func TestUpUnderNohupOutlivesItsTerminal(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"directly":    `trap '' HUP; exec "$0" "$@"`,
		"through npm": `exec "$0" "$@" </dev/null`,
		"on macOS":    `exec "$0" "$@" >nohup.out`, // also through npm; that nohup leaves the input on the terminal
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newUp(t, catStack)
			keyboard := p.launchInTerminal(t, "sh", "-c", script)
			_ = keyboard.Close()
			p.WaitLog("reloaded")
			p.get("/function/f").check(t, http.StatusOK)
			p.Signal(syscall.SIGTERM)
			p.Wait()
		})
	}
}

//test:slow
func TestRelayedSignalDoesNotForceTheStop(t *testing.T) {
	t.Parallel()
	// The server needs longer than a forced stop would give it.
	script := fmt.Sprintf(`trap "sleep 2; echo has saved; exit" TERM; %s & wait`, programtest.Build(t, "testdata/functions/hello"))
	p := newUp(t, "functions: {f: {fprocess: sh server.sh, environment: {mode: http}}}\n")
	p.Write("server.sh", script)
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK)
	p.Signal(syscall.SIGINT)
	p.Signal(syscall.SIGTERM) // two equal signals could be merged
	if !strings.Contains(p.FinalLog(), "has saved") {
		t.Error("the server was killed")
	}
}

func TestSecondWeirNamesTheFirst(t *testing.T) {
	t.Parallel()
	data := "WEIR_DATA_DIR=" + t.TempDir()
	first := newUp(t, catStack, data)
	first.Launch().Ready()
	first.Write("other.yaml", catStack)
	for _, c := range [][]string{
		{"up"},
		{"up -f other.yaml"},
		{"up -f other.yaml", "WEIR_DATA_DIR=" + t.TempDir(), "WEIR_LISTEN=" + first.Addr},
		{"run --port " + strings.TrimPrefix(first.Addr, "127.0.0.1:") + " -- cat"},
	} {
		cmd := exec.Command(programtest.BuildWeir(t), strings.Fields(c[0])...)
		cmd.Dir = first.Dir
		cmd.Env = append(append(cmd.Env, first.Env...), c[1:]...)
		second := programtest.Start(t, cmd)
		if second.Wait() == 0 || !strings.Contains(second.Log.String(), fmt.Sprint("process ", first.Pid())) {
			t.Errorf("weir %s does not name process %d", c, first.Pid())
		}
	}
}

func TestUnwritableHomeIsNamed(t *testing.T) {
	t.Parallel()
	p := newUp(t, catStack, "HOME=/dev/null")
	p.Launch().Wait()
	if log := p.Log.String(); !strings.Contains(log, "set HOME") || strings.Contains(log, "running") {
		t.Error("the message does not name the cause")
	}
}
