package fwatchdog_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestComposeExample runs the example's entrypoint, command, environment and health check without a container.
//
//test:slow
func TestComposeExample(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(programtest.File("examples/compose/compose.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Services map[string]struct {
			Entrypoint, Command []string
			Environment         map[string]string
			Healthcheck         struct{ Test []string }
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	app := file.Services["app"]
	var env []string
	for name, value := range app.Environment {
		env = append(env, name+"="+value)
	}
	if idle := app.Environment["handler_idle_timeout"]; idle == "" {
		t.Fatal("the example does not set handler_idle_timeout")
	}
	app.Command[0] = interpreter(t, app.Command[0])
	args, port := append(app.Entrypoint[1:], app.Command...), strconv.Itoa(programtest.FreePort(t))
	for i, arg := range args {
		if arg == "8000" {
			args[i] = port
		} else if arg == "0.0.0.0" { // this is no container
			args[i] = "127.0.0.1"
		}
	}
	cmd := exec.Command(fwatchdogPath(t), args...)
	cmd.Dir = t.TempDir()
	writeFile(t, filepath.Join(cmd.Dir, "index.html"), "Awake")
	w := startCommand(t, cmd, append(env, "upstream_url=", shortIdle)...).ready()
	for range 2 {
		w.waitAsleep()
		check := exec.Command(fwatchdogPath(t), app.Healthcheck.Test[2:]...)
		check.Env = []string{"TMPDIR=" + w.Dir}
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("health check: %v: %s", err, out)
		}
		wantBody(t, w.do("GET", "/", ""), "Awake")
	}
	w.waitAsleep() // otherwise the exit code is that of the server
	if log := w.FinalLog(); strings.Contains(log, "warning") || strings.Contains(log, "not a setting") {
		t.Error("fwatchdog objects to a setting")
	}
	w.wantExit(0)
}
