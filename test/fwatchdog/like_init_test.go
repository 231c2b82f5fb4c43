package fwatchdog_test

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about commands that must behave behind fwatchdog as they do behind tini.

// supervisorScript gives a database and the server each a process group, and stops them in that order:
// the server, then the database. The database leaves an orphan in its group.
const supervisorScript = `set -m
trap 'sleep 0.3; echo stopping the server; kill $server; wait $server; echo stopping the database; kill $database; wait; exit' TERM
bash -c '(sleep 1000 &); trap "echo database SIGTERM; exit" TERM; echo database up; while :; do sleep 0.01; done' & database=$!
$SERVER & server=$!
wait`

//test:slow
func TestSupervisorStopsItsOwnPrograms(t *testing.T) {
	for name, env := range map[string][]string{"stop": nil, "sleep": {"handler_idle_timeout=1s", "awake_while_busy=false"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachInit(t, func(t *testing.T, command *exec.Cmd) {
				env := append([]string{"kill_grace=1h", "SERVER=" + programtest.Build(t, "testdata/pid1"), script(t, supervisorScript)}, env...)
				w := startCommand(t, command, signalHandler(t, env...)...).ready()
				w.WaitLog("database up\n")
				if name == "sleep" {
					w.waitAsleep()
				}
				w.Signal(sigterm)
				w.wantExit(0)
				var got []string
				for line := range strings.Lines(w.FinalLog()) {
					if strings.HasPrefix(line, "stopping the ") || strings.HasSuffix(line, " SIGTERM\n") {
						got = append(got, line)
					}
				}
				if got, want := strings.Join(got, ""), "stopping the server\nhandler SIGTERM\nstopping the database\ndatabase SIGTERM\n"; got != want {
					t.Errorf("the stop was\n%swant\n%s", got, want)
				}
			})
		})
	}
}

// Neither of these parents passes the signal on, and the server must get it while its stream is still open.
//
//test:slow
func TestServerInAnotherGroupEndsItsStreams(t *testing.T) {
	for name, text := range map[string]string{
		"the parent exits":      `setsid $PYTHON -c "$SERVER" & wait`,
		"the parent ignores it": `trap '' TERM; setsid $PYTHON -c "$SERVER" & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startHTTP(t, "shutdown_timeout=1h", "kill_grace=1h", "PYTHON="+interpreter(t, "python3"), "SERVER="+streamServer, script(t, text))
			events := w.beginStream("GET", "/text/event-stream?endless")
			w.Signal(sigterm)
			events.wantEnd("goodbye", true)
			w.wantExit(0)
		})
	}
}

// oneOff returns fwatchdog with a command after --.
func oneOff(t testing.TB, command ...string) *exec.Cmd {
	return exec.Command(fwatchdogPath(t), append([]string{"--"}, command...)...)
}

//test:slow
func TestCommandKeepsItsInputAndOutput(t *testing.T) {
	data := append(bytes.Repeat([]byte{0xff, 0}, 200_000), "\nno line end"...)
	file := filepath.Join(t.TempDir(), "data")
	writeFile(t, file, string(data))
	for name, prepare := range map[string]func(t *testing.T) *exec.Cmd{
		"pipe": func(t *testing.T) *exec.Cmd {
			cmd := oneOff(t, "cat")
			cmd.Stdin = bytes.NewReader(data)
			return cmd
		},
		"file": func(t *testing.T) *exec.Cmd {
			return exec.Command("sh", "-c", `exec "$0" -- cat <"$1"`, fwatchdogPath(t), file)
		},
		"no input": func(t *testing.T) *exec.Cmd { return oneOff(t, "cat", file) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd, output := prepare(t), new(programtest.Log)
			cmd.Stdout = output
			if code := programtest.Start(t, withOwnPorts(t, cmd, "prefix_logs=false")).Wait(); code != 0 {
				t.Errorf("exit code %d", code)
			}
			if got := output.String(); got != string(data) {
				t.Errorf("the output has %d bytes, and differs from the %d of the input", len(got), len(data))
			}
		})
	}
}

// withOwnPorts gives cmd the environment of a fwatchdog that may exit before it is asked anything.
func withOwnPorts(t testing.TB, cmd *exec.Cmd, env ...string) *exec.Cmd {
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir(), "port=0", "metrics_port=0", "listen_address=127.0.0.1"}, env...)
	return cmd
}

// Docker without -i, Kubernetes, systemd and weir give fwatchdog /dev/null. With fprocess, it never passes its input on.
func TestServerDoesNotSeeTheEndOfNoInput(t *testing.T) {
	const text = `timeout 0.2 cat; [ $? = 124 ] && exec $HTTP`
	t.Run("/dev/null", func(t *testing.T) {
		t.Parallel()
		startCommand(t, oneOff(t, "sh", "-c", text), "HTTP="+child(t, "http")).ready()
	})
	t.Run("fprocess", func(t *testing.T) {
		t.Parallel()
		cmd := exec.Command(fwatchdogPath(t))
		cmd.Stdin = strings.NewReader("")
		startCommand(t, cmd, "mode=http", newScript(t, text).setting()).ready()
	})
}

func TestShellOnATerminal(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("sh", "-c", `exec "$0" -- sh >&0 2>&0`, fwatchdogPath(t))
	terminal := giveTerminal(t, withOwnPorts(t, cmd, "prefix_logs=false", "PS1=prompt> "))
	w := programtest.Start(t, cmd)
	var screen programtest.Log
	go io.Copy(&screen, terminal)
	eventually(t, "the prompt appears", func() bool { return strings.Contains(screen.String(), "prompt> ") })
	if _, err := terminal.WriteString("test -t 1 && exit 7\n"); err != nil {
		t.Fatal(err)
	}
	if code := w.Wait(); code != 7 {
		t.Errorf("exit code %d, want 7", code)
	}
}
