package local

import (
	"cmp"
	"errors"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/local/stack"
)

// stackDefinitions are the functions of a stack file, ready to run.
type stackDefinitions struct {
	functions []*functionDefinition
	// unbuilt is function.StackStatus.Unbuilt.
	unbuilt []*function.Function
	// notes has a message for each setting that has no effect, and warnings one for each likely mistake.
	notes, warnings []string
	errs            []error
}

// load returns the functions of Load. The error lists all mistakes, one on each line.
func (cfg Config) load() (*stackDefinitions, error) {
	file, err := cfg.Load()
	if file == nil {
		return nil, err
	}
	r := &stackDefinitions{notes: slices.Clone(file.Notes), warnings: file.Warnings, errs: []error{err}}
	for _, f := range file.Functions {
		first := len(r.notes)
		r.addFunction(f, cfg.Namespace)
		for i := first; i < len(r.notes); i++ {
			r.notes[i] = f.Position.Sprintf("%s", r.notes[i])
		}
	}
	for _, f := range file.Unbuilt {
		d := functionDefinition{ref: function.Ref{Name: f.Name, Namespace: cmp.Or(f.Namespace, cfg.Namespace)}}
		d.applySettings(f)
		r.unbuilt = append(r.unbuilt, &function.Function{Ref: d.ref, Spec: d.spec, FailedVersion: buildFailure(f.BuildError)})
	}
	r.checkGroupConflicts()
	r.checkOwnPorts()
	r.resolveDependencies()
	if errors.Join(r.errs...) != nil {
		for _, warning := range r.warnings { // it may be the cause
			r.errs = append(r.errs, errors.New(warning))
		}
	}
	return r, errors.Join(r.errs...)
}

// lookupEnv returns a variable of weir's environment.
func (cfg Config) lookupEnv(name string) (string, bool) {
	value, found := settings.ParseEnviron(cfg.Environ)[name]
	return value, found
}

// logMessages logs the warnings and notes of a stack file.
func (p *Provider) logMessages(s *stackDefinitions) {
	for _, warning := range s.warnings {
		p.cfg.Log.Warn(warning)
	}
	for _, note := range s.notes {
		p.cfg.Log.Info("stack file: "+note, "file", p.cfg.Stack)
	}
}

// addError adds a mistake.
func (r *stackDefinitions) addError(at stack.Position, format string, args ...any) {
	r.errs = append(r.errs, at.Errorf(format, args...))
}

func (r *stackDefinitions) addFunction(e *stack.Function, namespace string) {
	name := e.Name
	d := &functionDefinition{source: e, port: new(serverPort), environment: maps.Clone(e.Environment), directory: e.Directory, files: e.Files, secrets: e.SecretFiles}
	var err error
	d.ref, err = function.ParseRef(name, cmp.Or(e.Namespace, namespace))
	if err != nil || d.ref.Name != name {
		r.addError(e.Position, "%q in namespace %q: expected names of lower case letters, digits and '-' between them, at most 63 long", name, cmp.Or(e.Namespace, namespace))
	}
	for _, variable := range slices.Sorted(maps.Keys(e.Environment)) {
		if variable == "" || strings.ContainsAny(variable, "=\x00") || strings.ContainsRune(e.Environment[variable], 0) {
			r.addError(e.PositionOf("environment", variable), "%s: environment variable %.100q: expected a name without '=', and text without a zero byte", name, variable)
		}
	}
	d.applySettings(e)
	for _, w := range function.AnnotationWarnings(e.Annotations) {
		r.warnings = append(r.warnings, e.PositionOf("annotations", w.Key).Sprintf("%s: %s", name, w.Text))
	}
	switch {
	case e.URL == "":
		d.release = findRelease(d.directory)
		r.readProcessSettings(d, e)
	case e.Fprocess != "":
		r.addError(e.Position, "%s: both url and fprocess: expected url for what runs elsewhere, else fprocess", name)
	default:
		d.addr = hostPortOfURL(e.URL)
		if d.addr == "" {
			r.addError(e.PositionOf("url"), "%s: url=%.100q: expected http://HOST or http://HOST:PORT, with a port from 1 to 65535", name, mask.Secrets(e.URL))
		}
		if len(e.Environment) > 0 {
			r.notes = append(r.notes, name+": environment is not used, for the function runs elsewhere")
		}
	}
	d.setInfo(e)
	r.functions = append(r.functions, d)
}

// hostPortOfURL returns the HOST:PORT of a url, or "" if it is invalid.
func hostPortOfURL(text string) string {
	u, err := url.Parse(text)
	port := 80
	if err == nil && u.Port() != "" {
		port, err = strconv.Atoi(u.Port())
	}
	if err != nil || u.Scheme != "http" || u.Hostname() == "" || u.User != nil || strings.Trim(u.Path, "/") != "" ||
		u.RawQuery != "" || u.Fragment != "" || port < 1 || port > 65535 || strings.ContainsAny(u.Hostname(), " \t/@") {
		return ""
	}
	return net.JoinHostPort(u.Hostname(), strconv.Itoa(port))
}
