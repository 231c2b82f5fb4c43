// Package fwatchdog is the program fwatchdog: its flags, signals and exit code. It has two main
// packages: cmd/fwatchdog for `go install`, and the root of the module for `go build .`.
package fwatchdog

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/fwatchdog/observe"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/watchdog"
)

// Main runs the program, and may exit. Its arguments are the variables that the linker sets.
func Main(version, commit, defaultMode string) {
	version, commit = buildinfo.VersionAndCommit(version, commit)
	showVersion := flag.Bool("version", false, "print the version and exit")
	probe := flag.Bool("run-healthcheck", false, "exit with 0 if the running fwatchdog has been ready and does not drain, else with 1")
	var wrap *string // nil without the flag
	flag.Func("wrap", "run COMMAND as an existing image's server, which listens on `PORT`: without timeouts, and with its own log, stop signal and exit code",
		func(port string) error { wrap = &port; return nil })
	explainName := func() bool { return explainWrongProgram(version, commit, watchdog.Mode(defaultMode)) }
	flag.Usage = func() {
		io.WriteString(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
		explainName()
	}
	flag.Parse()
	switch {
	case *probe:
		os.Exit(watchdog.Probe(os.Environ(), os.Stderr))
	case *showVersion:
		log.Printf("Version: %s\tSHA: %s", version, commit)
		explainName()
	case len(os.Args) > 1 && os.Args[1] == "observe":
		if err := runObserver(); err != nil {
			log.Fatal(err)
		}
	case explainName():
		os.Exit(1)
	default:
		os.Exit(watchdog.ExitCode(run(version, commit, wrap, watchdog.Mode(defaultMode))))
	}
}

const usage = `Usage: fwatchdog [-wrap PORT] [-- COMMAND [ARGUMENT...]]
       fwatchdog observe

Runs COMMAND, an HTTP server, and forwards requests from port 8080 to it. Without COMMAND,
the variables fprocess and mode select the handler. All settings are environment variables.

The main limits, with their defaults:
  max_inflight=0    requests that run at once; further ones get 429 (0: no limit)
  max_queue=0       requests that wait for a slot instead
  max_memory=90%    memory in use above which requests are held back
  max_pids=90%      the same for processes and threads
  max_fds=90%       the same for file descriptors
  min_disk=1%       free disk space below which requests are held back
exec_timeout limits the time of a request, and max_body the size of its body.

Examples:
  max_inflight=2 fwatchdog -wrap 8000 -- python3 -m http.server    a server
  max_inflight=2 fprocess='sleep 4' fwatchdog                      a process for each request

The probes are /_/ready and /_/health, and port 8081 has /metrics.
All settings: https://github.com/weir-run/weir/blob/main/docs/reference/fwatchdog-settings.md

observe runs no handler: as a sidecar, it reports the activity of the pod's TCP connections.

`

// hasCommand reports whether the arguments after the flags follow --.
func hasCommand() bool { return flag.NArg() > 0 && os.Args[len(os.Args)-flag.NArg()-1] == "--" }

// command returns the arguments after --.
func command() []string {
	if flag.NArg() > 0 && !hasCommand() {
		log.Printf("the arguments %q are ignored: put -- before them if they are the handler's command. "+
			"To run them once, as in a Job, replace fwatchdog with them: use the container's command instead of args, or docker run --entrypoint", mask.Command(flag.Args()))
		return nil
	}
	return flag.Args()
}

// readConfig takes the value of -wrap, or nil.
func readConfig(wrap *string, defaultMode watchdog.Mode) (watchdog.Config, error) {
	if wrap != nil {
		return watchdog.Wrap(*wrap, flag.Args(), os.Environ())
	}
	return watchdog.FromCommand(command(), os.Environ(), defaultMode)
}

// noCommandText explains the usual cause of a -- without a command.
const noCommandText = `No command follows --. In a Dockerfile, ENTRYPOINT clears the CMD of the base image.
Put the image's old entrypoint after --, and repeat its CMD. This command prints both lines for the base image:
docker inspect -f 'ENTRYPOINT ["fwatchdog", "-wrap", "{{$or := ""}}{{range $p, $_ := .Config.ExposedPorts}}{{$or}}{{$p}}{{$or = " or "}}{{else}}PORT{{end}}", "--"{{range .Config.Entrypoint}}, {{json .}}{{end}}]{{println}}{{with .Config.Cmd}}CMD {{json .}}{{end}}' IMAGE`

// gcPercent is higher than Go's default because the heap is small: it would be collected 20 times a
// second under load. The heap may then grow to 8 MB instead of 4 MB.
const gcPercent = 200

// run starts the watchdog. The first stop signal drains it, and the second one kills the
// handler.
func run(version, commit string, wrap *string, defaultMode watchdog.Mode) error {
	parent.Connect()
	defer parent.Flush()
	contract.UseFlagNamesInMessages(os.Getenv(contract.EnvStartedByWeirRun) != "")
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	runtime.MemProfileRate = 0 // nothing reads the profile, and its memory is never released
	jsonLog := watchdog.JSONLogger(os.Environ(), os.Stderr)
	if jsonLog != nil {
		slog.SetDefault(jsonLog) // jwt_auth uses the package log
	}
	cfg, err := readConfig(wrap, defaultMode)
	if err == nil {
		err = cfg.Validate()
	}
	bare := flag.NArg() == 0 && os.Args[len(os.Args)-1] == "--"
	if err != nil {
		text := err.Error()
		if bare && (wrap != nil || lacksHandler(defaultMode)) {
			text += "\n" + noCommandText
		}
		log.Printf("Version: %s\tSHA: %s", version, commit)
		for line := range strings.SplitSeq(text, "\n") {
			if jsonLog != nil {
				jsonLog.Error(line)
			} else {
				fmt.Fprintln(os.Stderr, line)
			}
		}
		return err
	}
	if cfg.Mode == watchdog.ModeHTTP {
		if bare && len(cfg.Command) == 0 { // valid with upstream_url
			log.Print(noCommandText)
		}
		socket.ReserveProcessors(os.Getenv("GOMAXPROCS") != "")
	}
	w, err := watchdog.New(cfg)
	if err != nil {
		return err
	}
	w.Version, w.Commit, w.OwnsProcess = version, commit, true
	defer w.Close()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, watchdog.StopSignals()...)
	winch := make(chan os.Signal, 1)
	signal.Notify(winch, syscall.SIGWINCH)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // otherwise a closed log pipe would stop the program
	ctx, drain := context.WithCancelCause(context.Background())
	go func() {
		drain(watchdog.StopSignal((<-signals).(syscall.Signal)))
		process.AwaitSecondSignal(signals)
		w.Kill()
	}()
	if err := w.Listen(); err != nil {
		return err
	}
	go func() {
		for range winch { // never a second stop signal: one resize sends many
			if w.StopsOnWINCH() {
				drain(watchdog.StopSignal(syscall.SIGWINCH))
			}
		}
	}()
	return w.Run(ctx)
}

// observerGCPercent lets the observer's heap grow to 1 MB instead of 4 MB. It allocates little.
const observerGCPercent = 25

// runObserver runs the sidecar. The first stop signal drains it, and the second one ends it.
func runObserver() error {
	cfg, err := observe.FromEnviron(os.Environ())
	if len(os.Args) > 2 {
		err = fmt.Errorf("observe takes no arguments, but got %q: its settings are environment variables", mask.Command(os.Args[2:]))
	}
	if err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(observerGCPercent)
	}
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1) // each further one costs memory and wake-ups
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, watchdog.StopSignals()...)
	signal.Ignore(syscall.SIGPIPE)
	ctx, drain := context.WithCancelCause(context.Background())
	go func() {
		drain(watchdog.StopSignal((<-signals).(syscall.Signal)))
		process.AwaitSecondSignal(signals)
		os.Exit(0)
	}()
	return observe.Run(ctx, cfg, log.Printf)
}
