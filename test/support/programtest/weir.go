package programtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// Weir is an instance of weir that tests can start, stop, and start again in the same
// directory.
type Weir struct {
	// Program is the process of the last Launch.
	*Program
	// Dir is the working directory. It contains all files of weir and its replicas.
	Dir string
	// Binary is the path of the program. If it is empty, BuildWeir builds one.
	Binary string
	// Args are the arguments, Env is the whole environment.
	Args, Env []string
	// Addr is host:port of the API. URL has no slash at the end. MetricsURL is the URL of
	// /metrics. They are set by WaitListening.
	Addr, URL, MetricsURL string

	t testing.TB
}

// WeirPassword protects the API of every instance. The user is admin.
const WeirPassword = "open sesame"

// NewWeir returns an instance of weir that is not running. Its environment contains PATH,
// HOME, TMPDIR, the password, loopback addresses with free ports, and env.
func NewWeir(t testing.TB, env ...string) *Weir {
	t.Helper()
	w := &Weir{t: t, Dir: t.TempDir()}
	temp := filepath.Join(w.Dir, "tmp")
	if err := os.Mkdir(temp, 0o700); err != nil {
		t.Fatal(err)
	}
	w.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + w.Dir, "TMPDIR=" + temp, raceOptions,
		"WEIR_LISTEN=127.0.0.1:0", "WEIR_METRICS_LISTEN=127.0.0.1:0",
		"WEIR_BASIC_AUTH_PASSWORD=" + WeirPassword,
	}, env...)
	return w
}

// NewLocalWeir is NewWeir with the local provider and the functions of a stack.
func NewLocalWeir(t testing.TB, stack string, env ...string) *Weir {
	t.Helper()
	w := NewWeir(t, append([]string{"WEIR_PROVIDER=local", "WEIR_STACK=stack.yaml", "WEIR_FWATCHDOG=" + BuildFwatchdog(t)}, env...)...)
	w.Write("stack.yaml", stack)
	return w
}

// Write writes a file in Dir.
func (w *Weir) Write(name, text string) {
	w.t.Helper()
	path := filepath.Join(w.Dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		w.t.Fatal(err)
	}
	if err := WriteFile(path, []byte(text), 0o644); err != nil {
		w.t.Fatal(err)
	}
}

// Launch starts weir, for the first time or again. When the test ends, weir is stopped, and
// CheckLeftovers is called.
func (w *Weir) Launch() *Weir {
	w.t.Helper()
	binary := w.Binary
	if binary == "" {
		binary = BuildWeir(w.t)
	}
	cmd := exec.Command(binary, w.Args...)
	cmd.Dir, cmd.Env = w.Dir, w.Env
	w.Program = Start(w.t, cmd)
	program := w.Program
	w.t.Cleanup(func() { w.finish(program) })
	return w
}

var serves = regexp.MustCompile(`msg="weir serves" .* listen=(\S+) metrics=(\S+)`)

// block matches what weir up prints without --verbose.
var block = regexp.MustCompile(`  Async .* http://(\S+)/async-function/NAME\n  Metrics +http://(\S+)/metrics\n`)

// listening reports whether weir listens. If so, it sets the addresses.
func (w *Weir) listening() bool {
	found := serves.FindStringSubmatch(w.Log.String())
	if found == nil {
		found = block.FindStringSubmatch(w.Log.String())
	}
	if found != nil {
		w.Addr, w.URL, w.MetricsURL = found[1], "http://"+found[1], "http://"+found[2]+"/metrics"
	}
	return found != nil
}

// WaitListening waits until weir listens.
func (w *Weir) WaitListening() *Weir {
	w.t.Helper()
	w.Until("weir listens", w.listening)
	return w
}

// Ready waits until weir knows all functions.
func (w *Weir) Ready() *Weir {
	w.t.Helper()
	w.WaitListening().Until("weir knows all functions", func() bool { return isOK(w.URL + "/healthz") })
	return w
}

// Until waits for a condition. It fails the test if weir exits before.
func (w *Weir) Until(what string, condition func() bool) {
	w.t.Helper()
	Eventually(w.t, what, func() bool {
		exited := w.Exited()
		met := condition()
		if exited && !met {
			w.t.Fatalf("weir exited with %d before %s", w.ExitCode(), what)
		}
		return met
	})
}

func (w *Weir) finish(p *Program) {
	if !p.Exited() {
		p.ForceStop(syscall.SIGTERM)
	}
	w.CheckLeftovers()
	if strings.Contains(p.Log.String(), "panic:") {
		w.t.Error("the log contains a panic")
	}
}

// CheckLeftovers waits until all processes that this instance has started have exited, and its
// temporary directories are removed. Otherwise it fails the test.
func (w *Weir) CheckLeftovers() {
	w.t.Helper()
	var left map[int]string
	err := Poll(func() error {
		left = w.Processes("")
		directories, _ := filepath.Glob(filepath.Join(w.Dir, "tmp", "*"))
		if len(left) > 0 || len(directories) > 0 {
			return fmt.Errorf("left behind: processes %v, directories %v", left, directories)
		}
		return nil
	})
	if err != nil {
		w.t.Error(err)
		for pid := range left {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// Processes returns the command lines of weir and all processes that it has started, by process
// ID. It selects those whose program, command line or environment contains word. To recognize
// the processes, it looks for Dir in their environment and command line.
func (w *Weir) Processes(word string) map[int]string {
	found := map[int]string{}
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		exe, err := os.Readlink(dir + "/exe")
		if errors.Is(err, os.ErrNotExist) { // a zombie, or a thread of the kernel
			continue
		}
		environ, _ := os.ReadFile(dir + "/environ")
		line, _ := os.ReadFile(dir + "/cmdline")
		text := append(append(environ, line...), exe...)
		if len(line) > 0 && bytes.Contains(text, []byte(w.Dir+"/")) && bytes.Contains(text, []byte(word)) {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			found[pid] = strings.ReplaceAll(string(line), "\x00", " ")
		}
	}
	return found
}
