package local

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/quantity"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// functionDefinition is a function in the stack file.
type functionDefinition struct {
	ref    function.Ref
	source *stack.Function

	spec            function.Spec
	invalidSettings []function.InvalidSetting
	info            function.OpenFaaSInfo

	// addr is the HOST:PORT of a function with url, otherwise empty.
	addr string
	// environment has the variables for replicas, including settings of fwatchdog. It still
	// contains $PORT.
	environment map[string]string
	// directory is the working directory of replicas.
	directory string
	// files is nil unless that directory is a build.
	files stack.HandlerFiles
	// release is nil if that directory does not exist.
	release *release
	// secrets are the files of the secrets that replicas get.
	secrets []string
	// needs are the functions that it depends on, also through others.
	needs []function.Ref
	// grace is the maximum time that a replica may take to stop. It includes the settings shutdown_timeout and kill_grace.
	grace, shutdownTimeout, killGrace time.Duration
	// server is true if replicas start an HTTP server.
	server bool
	// script is true if they start a process for each request, and limitsRequests if they have a max_inflight.
	script, limitsRequests bool
	// upstreamPort is the port of this machine that upstream_url names by its number, or 0.
	upstreamPort int
	// oneCopy is true if weir adds no copies of that server by itself; see onecopy.go.
	oneCopy bool
	// hibernateAfter is the idle time after which that server hibernates, or 0.
	hibernateAfter time.Duration
	// ownIdleTime means that the user has set it with handler_idle_timeout.
	ownIdleTime bool
	// hibernateDir is the absolute path of hibernate_dir, or "".
	hibernateDir string
	// requestedMemory is requests.memory in bytes, or 0.
	requestedMemory int64
	// port changes while replicas run.
	port *serverPort
}

// validationPorts are the ports for the validation of settings.
var validationPorts = ports{function: 20001, metrics: 20002, handler: 20003}

// stopGraceMargin is the additional time for fwatchdog to stop after its timeouts.
const stopGraceMargin = 5 * time.Second

// readProcessSettings reads the settings of replicas, and validates them with fwatchdog's own code.
func (r *stackDefinitions) readProcessSettings(d *functionDefinition, e *stack.Function) {
	name := e.Name
	if d.environment == nil {
		d.environment = map[string]string{}
	}
	env := d.environment
	if line := cmp.Or(commandLine(e.Command), e.Fprocess); line != "" {
		// fprocess takes precedence over the environment, as in OpenFaaS.
		for _, variable := range []string{"function_process", "WATCHDOG_FPROCESS", "WATCHDOG_FUNCTION_PROCESS"} {
			delete(env, variable)
		}
		env["fprocess"] = line
	}
	isHTTP := lookupSetting(env, "mode") == string(watchdog.ModeHTTP)
	command := lookupSetting(env, "function_process", "fprocess")
	upstream := lookupSetting(env, "http_upstream_url", "upstream_url")
	if command == "" && lookupSetting(env, "mode") != string(watchdog.ModeStatic) && (!isHTTP || upstream == "") {
		r.addError(e.Position, "%s: no fprocess: %s", name, missingCommandAdvice(e))
		return
	}
	d.server = isHTTP && command != ""
	d.oneCopy = d.runsOnce()
	if d.server {
		if port := env["http_port"]; upstream == "" && port != "" {
			upstream = "http://127.0.0.1:" + port
			env["upstream_url"] = upstream
		}
		if upstream == "" || portVariable.MatchString(upstream) {
			env["http_port"] = cmp.Or(env["http_port"], "$PORT") // servers of templates listen on it
			d.port.unknown = upstream == "" && !portVariable.MatchString(command)
		} else if strings.HasPrefix(upstream, "unix:") {
			d.port.socket = upstream
		} else {
			d.upstreamPort = localPortOfURL(upstream)
			d.port.fixed = d.upstreamPort
		}
		if d.port.fixed != 0 && !e.BuildPort && !d.oneCopy && d.spec.Max > 1 {
			r.notes = append(r.notes, fmt.Sprintf("%s: upstream_url %.100q has a fixed port, so the function runs as one replica: for more, let the handler listen on $PORT", name, upstream))
		}
	}
	for _, variable := range []string{"port", "metrics_port", "listen_address", "PORT"} {
		if lookupSetting(env, variable) != "" {
			r.notes = append(r.notes, name+": "+variable+" is not used: each replica has its own")
		}
	}
	cfg, err := watchdog.FromEnv(validationEnv(env), watchdog.ModeStreaming)
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			at := e.Position
			if invalid, ok := errors.AsType[*watchdog.ConfigError](err); ok {
				at = e.PositionOfVariable(invalid.Name)
			}
			r.addError(at, "%s: %v", name, err)
		}
	}
	if invalid, ok := errors.AsType[*watchdog.ConfigError](cfg.Validate()); ok && err == nil {
		r.warnings = append(r.warnings, e.PositionOfVariable(invalid.Name).Sprintf("%s cannot start: %v", name, invalid))
	}
	for _, warning := range cfg.Warnings() {
		r.notes = append(r.notes, name+": "+warning)
	}
	if cfg.HandlerSleep == "hibernate" && err == nil {
		r.applyHibernation(d, e, &cfg)
	}
	if e.Requests != nil {
		d.requestedMemory, _ = quantity.Parse(e.Requests.Memory) // the parser has warned of a mistake
	}
	d.script = !isHTTP && command != ""
	d.limitsRequests = cfg.MaxInflight > 0
	d.shutdownTimeout, d.killGrace = cfg.ShutdownTimeout, cfg.KillGrace
	d.grace = cfg.HealthcheckInterval + cfg.ShutdownTimeout + cfg.KillGrace + stopGraceMargin
}

// missingCommandAdvice says what a function without a command lacks.
func missingCommandAdvice(e *stack.Function) string {
	switch {
	case e.Lang != "" && e.Handler != "":
		return "only weir up builds a function from lang and handler, with the fprocess of its template; otherwise set fprocess to the handler's command"
	case e.Lang != "" || e.Handler != "":
		return "for weir up to build the function, it needs both lang and handler; otherwise set fprocess to the handler's command"
	}
	return "expected the handler's command, as fprocess or environment.fprocess, or url where it runs elsewhere"
}

// applySettings creates the specification of the function from its labels and annotations.
func (d *functionDefinition) applySettings(e *stack.Function) {
	kind := function.KindProcess
	if e.URL != "" {
		kind = function.KindURL
	}
	src := function.SpecSources{Kind: kind, Namespace: d.ref.Namespace, Name: d.ref.Name, Annotations: e.Annotations, Labels: e.Labels}
	if _, hasMark, _ := function.Parse(src); !hasMark {
		src.Annotations = map[string]string{}
		maps.Copy(src.Annotations, e.Annotations)
		src.Annotations["weir/function"] = "true"
	}
	d.spec, _, d.invalidSettings = function.Parse(src)
}

// setInfo sets what the API displays.
func (d *functionDefinition) setInfo(e *stack.Function) {
	d.info = function.OpenFaaSInfo{
		Image: e.URL, EnvVars: d.environment,
		EnvProcess: lookupSetting(d.environment, "function_process", "fprocess"),
		Labels:     e.Labels, Annotations: e.Annotations,
	}
	if d.addr == "" {
		program, _, _ := strings.Cut(strings.TrimSpace(d.info.EnvProcess), " ")
		d.info.Image = filepath.Base(program)
	}
}
