package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// runFlags are the flags of weir run.
type runFlags struct {
	name, mode, maxInflight, sleep string
	idle, startTimeout, timeout    string
	maxReplicas                    int
	port                           int // -1 if it is not set
	serverPort                     int
	verbose                        bool
	readyPath, lightRequests       string
	keys                           []string
	fairQueue, sessions            string
	awake, page                    string
	env, labels                    []string // NAME=VALUE
	// changed reports whether the user has given a flag.
	changed func(flag string) bool
	// notes are about flags that may not do what the user expects.
	notes []string
	// spec is the result of all flags that are labels.
	spec function.Spec
}

var runModes = []string{"http", "streaming", "serializing", "classic", "static"}

var runSleepModes = []string{"stop", "hibernate"}

// startTimeoutWithReadyPath is the default of --start-timeout with a readiness path, because such servers load for a while.
const startTimeoutWithReadyPath = "2m"

// toFunction returns the function that the flags describe. Errors name the flag.
func (f *runFlags) toFunction(args []string, dir string) (_ *stack.Function, startTimeout time.Duration, err error) {
	fn := &stack.Function{
		Command: args, Directory: dir, Labels: map[string]string{},
		// As without weir, a request may take as long as its client waits, also on a replica that is being removed.
		Environment: map[string]string{"mode": f.mode, "exec_timeout": "0", "shutdown_timeout": contract.RunShutdownTimeout.String()},
		Annotations: map[string]string{"weir/function": "true", "weir/zero": "true", "weir/zero-after": f.idle},
	}
	check := func(ok bool, flag string, value any, expected string) {
		if !ok && err == nil {
			err = fmt.Errorf("--%s %.100q: expected %s", flag, fmt.Sprint(value), expected)
		}
	}
	duration := func(flag, text string) time.Duration {
		spec, _, invalid := function.Parse(function.SpecSources{Annotations: map[string]string{"weir/function": "true", "weir/zero-after": text}})
		check(len(invalid) == 0 && strings.TrimSpace(text) != "", flag, text, "a duration such as 30s or 5m, at least 1s")
		return spec.ZeroAfter
	}
	ref, nameErr := function.ParseRef(f.name, "default")
	check(f.name == "" || nameErr == nil && ref.Name == f.name, "name", f.name, "at most 63 lower-case letters, digits and '-' between them, such as "+cmp.Or(toFunctionName(f.name), "shop"))
	check(slices.Contains(runModes, f.mode), "mode", f.mode, "http for a server; streaming, serializing or classic for a program that uses stdin and stdout; static for files")
	check(f.maxReplicas >= 1 && f.maxReplicas <= local.DefaultMaxReplicas, "max-replicas", f.maxReplicas, fmt.Sprint("1 to ", local.DefaultMaxReplicas))
	check(f.port >= -1 && f.port <= math.MaxUint16, "port", f.port, "0 to 65535")
	duration("idle", f.idle)
	if f.changed("max-replicas") {
		fn.Annotations["weir/max"] = strconv.Itoa(f.maxReplicas)
	}
	if f.changed("sessions") {
		duration("sessions", f.sessions)
		fn.Annotations["weir/sessions"] = f.sessions
	}
	if f.changed("awake") {
		_, invalid := function.ParseWorkingHours(f.awake)
		check(invalid == nil, "awake", f.awake, fmt.Sprint(invalid))
		fn.Annotations[function.AwakeAnnotation] = f.awake
	}
	if f.changed("page") && err == nil {
		fn.Annotations[function.PageAnnotation], err = stack.ReadPage(f.page)
		if err != nil {
			err = fmt.Errorf("--page: %w", err)
		}
	}
	if f.timeout != "" {
		timeout := duration("timeout", f.timeout).String()
		fn.Environment["exec_timeout"], fn.Environment["read_timeout"], fn.Environment["write_timeout"] = timeout, timeout, timeout
		delete(fn.Environment, "shutdown_timeout") // it follows these
	}
	if f.maxInflight != "" {
		_, invalid := watchdog.FromEnv([]string{"fprocess=true", "max_inflight=" + f.maxInflight}, watchdog.ModeStreaming)
		check(invalid == nil && f.maxInflight[0] != '-', "max-inflight", f.maxInflight, "a number, auto, or auto:64 with a maximum")
		fn.Environment["max_inflight"] = f.maxInflight
	}
	if f.lightRequests != "" {
		_, invalid := light.Parse(f.lightRequests)
		check(invalid == nil, "light-requests", f.lightRequests, fmt.Sprint(invalid))
		check(f.mode == "http", "mode", f.mode, "http with --light-requests")
		fn.Environment["light_requests"] = f.lightRequests
	}
	if f.fairQueue != "" {
		_, invalid := waitlist.ParseFairQueueKey(f.fairQueue)
		check(invalid == nil, "fair-queue", f.fairQueue, fmt.Sprint(invalid))
		fn.Environment["fair_queue"] = f.fairQueue
	}
	if f.changed("keys") { // also an empty one, which must not leave the function open
		fn.Annotations[function.KeysAnnotation] = strings.Join(f.keys, ",")
		spec, _, _ := function.Parse(function.SpecSources{Annotations: fn.Annotations})
		check(!spec.Access.HasMistake, "keys", function.HiddenValue, `the hash that "weir key" prints, several of them with commas, or none`)
	}
	if f.readyPath != "" {
		fn.Environment["ready_path"] = f.readyPath
	}
	check(slices.Contains(runSleepModes, f.sleep), "sleep", f.sleep, "stop or hibernate")
	if f.changed("sleep") {
		fn.Environment["handler_sleep"] = f.sleep
	}
	if err == nil {
		err = f.applyEnv(fn)
	}
	mode := fn.Environment["mode"]
	if fn.Environment["handler_sleep"] == "hibernate" {
		check(mode == "http", "mode", mode, "http with --sleep hibernate: in other modes, no process runs between requests")
		if dir := fn.Environment["hibernate_dir"]; dir != "" {
			problem := diskfile.CheckDir(dir)
			check(problem == nil, "env", "hibernate_dir="+dir, fmt.Sprint("a writable directory on a disk, but ", problem))
		}
	}
	if f.serverPort != 0 {
		check(f.serverPort > 0 && f.serverPort <= math.MaxUint16, "server-port", f.serverPort, "1 to 65535")
		check(f.serverPort != f.port, "server-port", f.serverPort, "another port than weir's own in --port")
		check(mode == "http", "mode", mode, "http with --server-port")
	}
	if fn.Environment["ready_path"] != "" && !f.changed("start-timeout") {
		f.startTimeout = startTimeoutWithReadyPath
	}
	startTimeout = duration("start-timeout", f.startTimeout)
	if startTimeout >= time.Minute { // requests wait for 2 minutes by default
		fn.Annotations["weir/hold-timeout"] = min(startTimeout+time.Minute, time.Hour).String()
	}
	if paths := fn.Environment["exempt_probe_paths"]; paths != "" { // the gateway decides what a health check is
		fn.Annotations["weir/ignore-paths"] = paths
	}
	switch {
	case err != nil:
		return nil, 0, err
	case mode == "static":
		check(len(args) == 0, "mode", mode, "no command: it serves the files of this directory, or of --env static_path")
		fn.Name, fn.Environment["static_path"] = cmp.Or(f.name, toFunctionName(filepath.Base(dir)), "app"), cmp.Or(fn.Environment["static_path"], dir)
	case len(args) == 0:
		return nil, 0, errors.New("no command: expected weir run -- COMMAND, such as weir run -- python3 -m http.server --bind 127.0.0.1")
	default:
		fn.Name = cmp.Or(f.name, defaultFunctionName(args[0], dir, mode == "http"))
	}
	return fn, startTimeout, cmp.Or(err, f.applyLabels(fn))
}

// genericProgramPattern matches programs whose name says nothing about the application.
var genericProgramPattern = regexp.MustCompile(`^(python|node|ruby|php|perl|java|sh|bash|env|go|deno|bun|npm|npx|uv|flask|uvicorn|gunicorn|manage|main|index|start|run)[0-9.]*$`)

// defaultFunctionName returns the name of the program if it is the user's own or a filter, and else that of the directory.
func defaultFunctionName(program, dir string, server bool) string {
	name := filepath.Base(program)
	name = strings.TrimSuffix(name, filepath.Ext(name))
	if genericProgramPattern.MatchString(name) || server && !strings.Contains(program, "/") {
		return cmp.Or(toFunctionName(filepath.Base(dir)), "app")
	}
	return cmp.Or(toFunctionName(name), "app")
}

var invalidNameChars = regexp.MustCompile(`[^a-z0-9]+`)

// maxNameLength is that of a DNS label.
const maxNameLength = 63

// toFunctionName converts a text to the name of a function. It returns "" if the text has no letters or digits.
func toFunctionName(text string) string {
	name := strings.TrimLeft(invalidNameChars.ReplaceAllString(strings.ToLower(text), "-"), "-")
	return strings.TrimRight(name[:min(len(name), maxNameLength)], "-")
}

// checkProgram returns an error, with the exit code of a shell, if the program cannot be started.
func checkProgram(program string, environ []string) error {
	reaper := process.NewReaper(false)
	defer reaper.Close()
	err := (&process.ExecChecker{Reaper: reaper, Spec: process.Spec{Path: program, Env: environ}}).Check()
	if err == nil {
		return nil
	}
	advice := ""
	_, statErr := os.Stat(program)
	switch {
	case errors.Is(err, os.ErrPermission):
		advice = "; run chmod +x on it, or put its interpreter before it"
	case !errors.Is(err, process.ErrNotFound):
	case statErr == nil:
		advice = "; for the file in this directory, write ./" + program + ", or put its interpreter before it"
	case strings.Contains(program, "="):
		advice = "; set variables before weir run, or with --env"
	case strings.Contains(program, " "):
		advice = "; leave out the quotes around the command, or put sh -c before it"
	case !strings.Contains(program, "/"):
		advice = "; install it, or activate the environment that has it"
	}
	return &exitError{code: watchdog.ExitCode(err), err: fmt.Errorf("%w%s", err, advice)}
}
