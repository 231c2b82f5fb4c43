package install_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// copyProgram copies a program to dir, and returns the path of the copy.
func copyProgram(t *testing.T, program, dir string) string {
	t.Helper()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	// If this process wrote the file, a parallel test could fork with it open: "text file busy".
	command(t, "", nil, "cp", program, dir)
	return filepath.Join(dir, filepath.Base(program))
}

// startLocal starts weir with the function hello, and without fwatchdog in PATH.
func startLocal(t *testing.T, weir string) *programtest.Weir {
	t.Helper()
	w := programtest.NewWeir(t, "WEIR_PROVIDER=local", "WEIR_STACK=stack.yaml", "PATH=/nowhere")
	w.Binary = weir
	w.Write("stack.yaml", "functions: {hello: {fprocess: /bin/echo hello}}")
	return w.Launch()
}

// withoutFwatchdog returns the output of a weir that must not find fwatchdog.
func withoutFwatchdog(t *testing.T, weir string) string {
	t.Helper()
	w := startLocal(t, weir)
	if code := w.Wait(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	return w.FinalLog()
}

func TestFwatchdogBesideWeir(t *testing.T) {
	t.Parallel()
	weir := copyProgram(t, programtest.BuildWeir(t), t.TempDir())
	linked := link(t, link(t, weir, "weir"), "weir")
	if output := withoutFwatchdog(t, linked); !strings.Contains(output, "`go install "+module+"/cmd/...@latest`") {
		t.Errorf("no command to install fwatchdog in:\n%s", output)
	}
	for _, beside := range []string{weir, linked} {
		fwatchdog := filepath.Join(filepath.Dir(beside), "fwatchdog")
		if err := os.Symlink(programtest.BuildFwatchdog(t), fwatchdog); err != nil {
			t.Fatal(err)
		}
		if got := get(t, startLocal(t, linked).Ready()); got != "hello\n" {
			t.Errorf("with %s: %q", fwatchdog, got)
		}
		if err := os.Remove(fwatchdog); err != nil {
			t.Fatal(err)
		}
	}
}
