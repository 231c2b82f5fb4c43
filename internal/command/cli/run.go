package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/stack"
)

func newRunCommand(o server.Options) *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run [flags] -- COMMAND [ARGUMENT...]",
		Short: "Serve a command as a function that scales to and from zero",
		Long: `Serves an HTTP server as a function: the first request starts COMMAND, and idle time stops it.
weir prints the URLs of the function, the metrics and the dashboard. Ctrl-C stops everything.

One copy of a server runs. With --max-replicas, load adds replicas, which share this directory.

weir finds the port that the server opens. Each replica gets a free port in the variable PORT, and in place of
'$PORT' in its arguments; quote that, or your shell replaces it. A server with a fixed port runs as one replica.

With --mode streaming, COMMAND runs once for each request, reads the body on stdin and responds on stdout.

COMMAND gets this directory and your environment, without the variables WEIR_*. It finds this weir's address
in WEIR_GATEWAY_URL, and its own name in OPENFAAS_NAME. Asynchronous calls are stored in your home directory, and
continue when you run the same command, or the same --name, here again.`,
		Example: `  weir run -- flask run
  weir run --name shop --idle 30s -- node app.js
  weir run --sleep hibernate -- python3 manage.py runserver --noreload
  weir run --max-inflight 4 --max-replicas 3 -- python3 -m http.server --bind 127.0.0.1 '$PORT'
  weir run --ready-path /health --env kill_grace=2m --label weir/cors=true -- ./model-server
  weir run --mode streaming -- wc -w`,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			contract.UseFlagNamesInMessages(true)
			r, err := f.prepareRun(args, cmd.OutOrStdout())
			if err != nil {
				return err
			}
			for _, text := range f.notes {
				printNote(cmd, "%s", text)
			}
			defer r.unlock()
			return runWithConfigAndLog(o, r.settings, r.serve)
		},
	}
	f.register(cmd.Flags())
	_ = cmd.RegisterFlagCompletionFunc("mode", cobra.FixedCompletions(runModes, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	_ = cmd.RegisterFlagCompletionFunc("sleep", cobra.FixedCompletions(runSleepModes, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// register adds the flags of weir run to a set.
func (f *runFlags) register(flags *pflag.FlagSet) {
	f.changed = flags.Changed
	flags.SortFlags = false
	flags.SetInterspersed(false) // flags after COMMAND are its own, also without --
	flags.StringVar(&f.name, "name", "", "the `NAME` of the function (default that of the program or of this directory)")
	flags.StringVar(&f.mode, "mode", "http", "the `MODE`: http for a server; streaming, serializing or classic for a program that uses stdin and stdout; static for files")
	flags.StringVar(&f.idle, "idle", "1m", "stop the last replica after this `DURATION` without requests")
	flags.StringVar(&f.awake, "awake", "", "keep it running in these `HOURS`, such as 'Mon-Fri 08:00-18:00 Europe/Berlin'")
	flags.StringVar(&f.page, "page", "", "show browsers this HTML `FILE` while the server starts")
	flags.StringVar(&f.sleep, "sleep", "stop", "`HOW` an idle server sleeps: stop, or hibernate to move its memory to a file and wake faster (Linux)")
	flags.StringVar(&f.maxInflight, "max-inflight", "", "the `NUMBER` of concurrent requests per replica, or auto; others wait (default no limit)")
	flags.StringVar(&f.lightRequests, "light-requests", "", "a `LIST` of requests that --max-inflight does not limit, such as 'GET, POST /jobs/*/cancel'")
	flags.StringVar(&f.fairQueue, "fair-queue", "", "let waiting clients take turns; the `KEY` is address, or a header that identifies a client, such as Authorization")
	flags.StringVar(&f.sessions, "sessions", "", "keep each client with one replica, and that replica until it has been unused for this `DURATION`")
	flags.StringArrayVar(&f.keys, "keys", nil, "only callers with a key can call or wake it; \"weir key\" prints a key and one of these `HASHES`")
	flags.IntVar(&f.maxReplicas, "max-replicas", function.DefaultMaxReplicas, "the maximum `NUMBER` of replicas (default 1 for a server, else 20)")
	flags.Lookup("max-replicas").DefValue = "0"
	flags.IntVarP(&f.port, "port", "p", -1, "weir's own `PORT`, 0 for any (default 8080, or a free one if that is taken)")
	flags.Lookup("port").DefValue = "0" // keeps -1 out of the help
	flags.IntVar(&f.serverPort, "server-port", 0, "the fixed `PORT` of the server, if weir does not find it or picks the wrong one")
	flags.StringVar(&f.readyPath, "ready-path", "", "after a start, requests wait until this `PATH` of the server returns 200; a URL also sets the Host and X-Forwarded-Proto of that check")
	flags.StringVar(&f.startTimeout, "start-timeout", "30s", "requests fail if the server is not ready after this `DURATION` (default 30s, or "+startTimeoutWithReadyPath+" with --ready-path)")
	flags.Lookup("start-timeout").DefValue = ""
	flags.StringVar(&f.timeout, "timeout", "", "the maximum `DURATION` of a request (default no limit)")
	flags.StringArrayVarP(&f.env, "env", "e", nil, "a setting of fwatchdog or a variable of COMMAND, as `NAME=VALUE`; repeat it for more")
	flags.StringArrayVarP(&f.labels, "label", "l", nil, "a label or annotation, as `NAME=VALUE`; repeat it for more")
	flags.BoolVarP(&f.verbose, "verbose", "v", false, verboseUsage)
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.ReplaceAll(name, "_", "-"))
	})
}

// runSession is what weir run adds to the settings.
type runSession struct {
	function *stack.Function
	spec     function.Spec
	command  program.RunCommand
	// settings replace variables of the environment.
	settings map[string]string
	// listeners are open already, so that another weir run cannot take their ports. The key is the address.
	listeners map[string]net.Listener
	// passwordFile is empty if the password is in a variable.
	passwordFile string
	// unlock releases the directory for asynchronous calls.
	unlock  func()
	verbose bool
	stdout  io.Writer
}

// prepareRun checks the command line, and chooses the settings with which weir serves the command.
func (f *runFlags) prepareRun(args []string, stdout io.Writer) (*runSession, error) {
	dir, err := os.Getwd()
	if err != nil {
		return nil, fmt.Errorf("current directory: %w", err)
	}
	r := &runSession{stdout: stdout, unlock: func() {}, verbose: f.verbose || hasLogSettings()}
	r.function, r.command.StartTimeout, err = f.toFunction(args, dir)
	if err != nil {
		return nil, &exitError{code: 2, err: err}
	}
	r.spec = f.spec
	r.command.ServerPort = f.serverPort
	// Python would keep its output in a buffer, because it writes to a pipe.
	r.command.Environ = slices.DeleteFunc(append([]string{"PYTHONUNBUFFERED=1"}, os.Environ()...), func(v string) bool {
		return strings.HasPrefix(v, server.EnvPrefix+"_")
	})
	r.command.Variables = f.env
	f.recordInheritedSettings(os.Environ())
	if len(args) > 0 {
		if err := checkProgram(args[0], slices.Concat(r.command.Environ, f.env)); err != nil {
			return nil, err
		}
	}
	r.settings = map[string]string{"WEIR_PROVIDER": "local", "WEIR_STACK": "weir run"}
	if err := r.openPorts(*f, args); err != nil {
		return nil, err
	}
	return r, r.choosePasswordFileAndStoreDir(*f)
}

// runShutdownTimeout is the default of WEIR_SHUTDOWN_TIMEOUT under weir run, where a person waits.
const runShutdownTimeout = 10 * time.Second

// serve runs weir with the command as its only function.
func (r *runSession) serve(l *serverLaunch) error {
	l.Listeners, l.Local, l.hangupStops = r.listeners, r.configureLocalProvider, true
	if !r.verbose {
		briefLog{out: l.Output}.use(l)
	}
	l.config.UseDefaultShutdownTimeout(runShutdownTimeout)
	l.RootFunction = r.function.Name
	l.started = func(ctx context.Context, w *server.Server) { r.printURLs(ctx, w, l.config.BasicAuthUser) }
	return l.serve()
}

// configureLocalProvider makes the local provider run the command.
func (r *runSession) configureLocalProvider(c *local.Config) {
	c.Command = &r.command
	c.Load = func() (*stack.File, error) { return &stack.File{Functions: []*stack.Function{r.function.Clone()}}, nil }
}

// printURLs tells the user how to reach the function, as soon as that works.
func (r *runSession) printURLs(ctx context.Context, w *server.Server, user string) {
	select {
	case <-w.Synced():
	case <-ctx.Done():
		return
	}
	ref := function.Ref{Name: r.function.Name, Namespace: w.Namespace()}
	verb, idle := "stops", cmp.Or(r.function.Annotations["weir/zero-after"], r.spec.ZeroAfter.String())
	if w.IsHibernationEnabled(ref) {
		verb, idle = "hibernates", cmp.Or(r.function.Environment["handler_idle_timeout"], idle)
	} else if r.spec.Sessions > r.spec.ZeroAfter {
		idle = cmp.Or(r.function.Annotations["weir/sessions"], r.spec.Sessions.String())
	}
	text := fmt.Sprintf("%s starts with the first request, and %s after %s without one. Ctrl-C stops weir.\n\n", ref.Name, verb, withSecondsIfUnitless(idle))
	if hours := r.spec.WorkingHours; len(hours) > 0 {
		text = fmt.Sprintf("%s has working hours: %s.\nOutside of them, %s", ref.Name, hours.Describe(time.Now()), text)
	}
	if !r.spec.ScaleToZero {
		text = ref.Name + " runs until Ctrl-C stops weir.\n\n"
	}
	text += blockLine("URL", w.GatewayURL()+"/") + blockLine("Browser", w.AppURL(ref)) + blockLine("API", w.FunctionURL(ref))
	text += serviceLines(w, ref.Name, user, r.passwordFile)
	if env := r.function.Environment; env["mode"] == "http" && env["http_upstream_url"] == "" && r.command.ServerPort == 0 {
		text += "\nTo find the server's port, weir may ask it for /metrics. A 404 for that in its log is harmless.\n"
	}
	fmt.Fprintln(r.stdout, text)
}

// serviceLines end the block that weir run and weir up print. passwordFile is empty if a setting has the password.
func serviceLines(w *server.Server, function, user, passwordFile string) string {
	password := "the password in WEIR_BASIC_AUTH_PASSWORD"
	passwordFile = cmp.Or(passwordFile, os.Getenv("WEIR_BASIC_AUTH_PASSWORD_FILE"))
	if passwordFile != "" {
		password = "password: cat " + shellQuote(passwordFile)
	}
	return blockLine("Async", "curl -i -d DATA "+w.GatewayURL()+"/async-function/"+function) +
		blockLine("Metrics", w.MetricsURL()) +
		blockLine("Dashboard", w.DashboardURL()) +
		blockLine("Login", "user "+user+", "+password)
}

// blockLine returns "" without a value.
func blockLine(label, value string) string {
	if value == "" {
		return ""
	}
	return fmt.Sprintf("  %-10s %s\n", label, value)
}

// withSecondsIfUnitless returns a duration as the user has typed it, but a plain number as seconds.
func withSecondsIfUnitless(duration string) string {
	if _, err := strconv.ParseFloat(duration, 64); err == nil {
		return duration + "s"
	}
	return duration
}

// shellQuote quotes a text for a shell if that is necessary.
func shellQuote(text string) string {
	if !strings.ContainsAny(text, " \t\n'\"\\$`*?&;|<>()#!") {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

func loopbackAddress(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
