// Package program says what the process of a function is: its command, environment, secrets, ports and release.
// A definition is a plain value. Nothing here starts a process or knows which ones run.
//
// [Load] checks a stack file, and returns a [Definition] for each function. [Definition.SameProcess] decides whether
// a change needs new replicas. [Host.ReplicaEnviron] turns a definition into the environment of one fwatchdog.
package program

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/quantity"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// Definition is one version of a function in the stack file. It does not change once a replica uses it.
type Definition struct {
	Ref    function.Ref
	Source *stack.Function

	Spec            function.Spec
	InvalidSettings []function.InvalidSetting
	Info            function.OpenFaaSInfo

	// Addr is the HOST:PORT of a function with url, otherwise empty.
	Addr string
	// Directory is the working directory of replicas.
	Directory string
	// Files is nil unless that directory is a build.
	Files stack.HandlerFiles
	// Secrets are the files of the secrets that replicas get.
	Secrets []string
	// Needs are the functions that it depends on, also through others.
	Needs []function.Ref
	// Grace is the maximum time that a replica may take to stop. It includes the settings shutdown_timeout and kill_grace.
	Grace, ShutdownTimeout, KillGrace time.Duration
	// Server is true if replicas start an HTTP server.
	Server bool
	// Script is true if they start a process for each request, and LimitsRequests if they have a max_inflight.
	Script, LimitsRequests bool
	// UpstreamPort is the port of this machine that upstream_url names by its number, or 0.
	UpstreamPort int
	// ConfiguredPort is what the settings say about the server's port.
	ConfiguredPort ServerPort
	// OneCopy is true if weir adds no copies of that server by itself; see onecopy.go.
	OneCopy bool
	// HibernateAfter is the idle time after which that server hibernates, or 0.
	HibernateAfter time.Duration
	// OwnIdleTime means that the user has set it with handler_idle_timeout.
	OwnIdleTime bool
	// HibernateDir is the absolute path of hibernate_dir, or "".
	HibernateDir string
	// RequestedMemory is requests.memory in bytes, or 0.
	RequestedMemory int64

	// environment has the variables for replicas, including settings of fwatchdog. It still contains $PORT.
	environment map[string]string
	// release is nil if Directory does not exist.
	release *release
}

// Setting returns the value of a setting of fwatchdog, or "".
func (d *Definition) Setting(name string) string { return lookupSetting(d.environment, name) }

// UpstreamURL returns the setting upstream_url, which may contain $PORT.
func (d *Definition) UpstreamURL() string {
	return lookupSetting(d.environment, "http_upstream_url", "upstream_url")
}

func (d *Definition) command() string {
	return lookupSetting(d.environment, "function_process", "fprocess")
}

// validationPorts are the ports for the validation of settings.
var validationPorts = Ports{Function: 20001, Metrics: 20002, Handler: 20003}

// StopGraceMargin is the additional time for fwatchdog to stop after its timeouts.
const StopGraceMargin = 5 * time.Second

// readProcessSettings reads the settings of replicas, and validates them with fwatchdog's own code.
func (r *Stack) readProcessSettings(d *Definition, e *stack.Function) {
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
	command := d.command()
	upstream := d.UpstreamURL()
	if command == "" && lookupSetting(env, "mode") != string(watchdog.ModeStatic) && (!isHTTP || upstream == "") {
		r.addError(e.Position, "%s: no fprocess: %s", name, missingCommandAdvice(e))
		return
	}
	d.Server = isHTTP && command != ""
	d.OneCopy = d.needsOneCopy()
	if d.Server {
		if port := env["http_port"]; upstream == "" && port != "" {
			upstream = "http://127.0.0.1:" + port
			env["upstream_url"] = upstream
		}
		if upstream == "" || NamesPortVariable(upstream) {
			env["http_port"] = cmp.Or(env["http_port"], "$PORT") // servers of templates listen on it
			d.ConfiguredPort.Unknown = upstream == "" && !NamesPortVariable(command)
		} else if strings.HasPrefix(upstream, "unix:") {
			d.ConfiguredPort.Socket = upstream
		} else {
			d.UpstreamPort = LocalPortOfURL(upstream)
			d.ConfiguredPort.Fixed = d.UpstreamPort
		}
		if d.ConfiguredPort.Fixed != 0 && !e.BuildPort && !d.OneCopy && d.Spec.Max > 1 {
			r.Notes = append(r.Notes, fmt.Sprintf("%s: upstream_url %.100q has a fixed port, so the function runs as one replica: for more, let the handler listen on $PORT", name, upstream))
		}
	}
	for _, variable := range []string{"port", "metrics_port", "listen_address", "PORT"} {
		if lookupSetting(env, variable) != "" {
			r.Notes = append(r.Notes, name+": "+variable+" is not used: each replica has its own")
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
		r.Warnings = append(r.Warnings, e.PositionOfVariable(invalid.Name).Sprintf("%s cannot start: %v", name, invalid))
	}
	for _, warning := range cfg.Warnings() {
		r.Notes = append(r.Notes, name+": "+warning)
	}
	if cfg.HandlerSleep == "hibernate" && err == nil {
		r.applyHibernation(d, e, &cfg)
	}
	if e.Requests != nil {
		d.RequestedMemory, _ = quantity.Parse(e.Requests.Memory) // the parser has warned of a mistake
	}
	d.Script = !isHTTP && command != ""
	d.LimitsRequests = cfg.MaxInflight > 0
	d.ShutdownTimeout, d.KillGrace = cfg.ShutdownTimeout, cfg.KillGrace
	d.Grace = cfg.HealthcheckInterval + cfg.ShutdownTimeout + cfg.KillGrace + StopGraceMargin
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
func (d *Definition) applySettings(e *stack.Function) {
	kind := function.KindProcess
	if e.URL != "" {
		kind = function.KindURL
	}
	src := function.SpecSources{Kind: kind, Namespace: d.Ref.Namespace, Name: d.Ref.Name, Annotations: e.Annotations, Labels: e.Labels}
	if _, hasMark, _ := function.Parse(src); !hasMark {
		src.Annotations = map[string]string{}
		maps.Copy(src.Annotations, e.Annotations)
		src.Annotations["weir/function"] = "true"
	}
	d.Spec, _, d.InvalidSettings = function.Parse(src)
}

// setInfo sets what the API displays.
func (d *Definition) setInfo(e *stack.Function) {
	d.Info = function.OpenFaaSInfo{
		Image: e.URL, EnvVars: d.environment,
		EnvProcess: d.command(),
		Labels:     e.Labels, Annotations: e.Annotations,
	}
	if d.Addr == "" {
		program, _, _ := strings.Cut(strings.TrimSpace(d.Info.EnvProcess), " ")
		d.Info.Image = filepath.Base(program)
	}
}

// SameProcess reports whether two definitions start the same process.
func (d *Definition) SameProcess(other *Definition) bool {
	if d == other {
		return true
	}
	sameGroup := d.Spec.Group == other.Spec.Group && d.Spec.GroupShare == other.Spec.GroupShare
	return sameGroup && d.Grace == other.Grace && d.Directory == other.Directory && d.release.equal(other.release) &&
		maps.Equal(d.environment, other.environment) && slices.Equal(d.Secrets, other.Secrets)
}

// SizeKey changes with the command and the variables, which may select another model.
func (d *Definition) SizeKey() string {
	return fmt.Sprintf("%s %.8x", d.Ref, sha256.Sum256(fmt.Appendf(nil, "%q %q", d.Directory, d.environment)))
}
