package program

import (
	"cmp"
	"errors"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/local/stack"
)

// Stack has the functions of a stack file, ready to run.
type Stack struct {
	Functions []*Definition
	// Unbuilt is function.StackStatus.Unbuilt.
	Unbuilt []*function.Function
	// Notes has a message for each setting that has no effect, and Warnings one for each likely mistake.
	Notes, Warnings []string

	errs []error
}

// Load returns the functions that read yields. namespace is the default. The error lists all mistakes, one on each line.
func Load(read func() (*stack.File, error), namespace string) (*Stack, error) {
	file, err := read()
	if file == nil {
		return nil, err
	}
	r := &Stack{Notes: slices.Clone(file.Notes), Warnings: file.Warnings, errs: []error{err}}
	for _, f := range file.Functions {
		first := len(r.Notes)
		r.addFunction(f, namespace)
		for i := first; i < len(r.Notes); i++ {
			r.Notes[i] = f.Position.Sprintf("%s", r.Notes[i])
		}
	}
	for _, f := range file.Unbuilt {
		d := Definition{Ref: function.Ref{Name: f.Name, Namespace: cmp.Or(f.Namespace, namespace)}}
		d.applySettings(f)
		r.Unbuilt = append(r.Unbuilt, &function.Function{Ref: d.Ref, Spec: d.Spec, FailedVersion: BuildFailure(f.BuildError)})
	}
	r.checkGroupConflicts()
	r.checkOwnPorts()
	r.resolveDependencies()
	if errors.Join(r.errs...) != nil {
		for _, warning := range r.Warnings { // it may be the cause
			r.errs = append(r.errs, errors.New(warning))
		}
	}
	return r, errors.Join(r.errs...)
}

// addError adds a mistake.
func (r *Stack) addError(at stack.Position, format string, args ...any) {
	r.errs = append(r.errs, at.Errorf(format, args...))
}

func (r *Stack) addFunction(e *stack.Function, namespace string) {
	name := e.Name
	d := &Definition{Source: e, environment: maps.Clone(e.Environment), Directory: e.Directory, Files: e.Files, Secrets: e.SecretFiles}
	var err error
	d.Ref, err = function.ParseRef(name, cmp.Or(e.Namespace, namespace))
	if err != nil || d.Ref.Name != name {
		r.addError(e.Position, "%q in namespace %q: expected names of lower case letters, digits and '-' between them, at most 63 long", name, cmp.Or(e.Namespace, namespace))
	}
	for _, variable := range slices.Sorted(maps.Keys(e.Environment)) {
		if variable == "" || strings.ContainsAny(variable, "=\x00") || strings.ContainsRune(e.Environment[variable], 0) {
			r.addError(e.PositionOf("environment", variable), "%s: environment variable %.100q: expected a name without '=', and text without a zero byte", name, variable)
		}
	}
	d.applySettings(e)
	for _, w := range function.AnnotationWarnings(e.Annotations) {
		r.Warnings = append(r.Warnings, e.PositionOf("annotations", w.Key).Sprintf("%s: %s", name, w.Text))
	}
	switch {
	case e.URL == "":
		d.release = findRelease(d.Directory)
		r.readProcessSettings(d, e)
	case e.Fprocess != "":
		r.addError(e.Position, "%s: both url and fprocess: expected url for what runs elsewhere, else fprocess", name)
	default:
		d.Addr = hostPortOfURL(e.URL)
		if d.Addr == "" {
			r.addError(e.PositionOf("url"), "%s: url=%.100q: expected http://HOST or http://HOST:PORT, with a port from 1 to 65535", name, mask.Secrets(e.URL))
		}
		if len(e.Environment) > 0 {
			r.Notes = append(r.Notes, name+": environment is not used, for the function runs elsewhere")
		}
	}
	d.setInfo(e)
	r.Functions = append(r.Functions, d)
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

// errorLine matches a line of a build's output that names a place in a file, or says that it is an error.
var errorLine = regexp.MustCompile(`(?im)^(\S+:\d+:\d+: |.*\berror\b).*`)

// BuildFailure describes a version whose build has printed buildError.
func BuildFailure(buildError string) function.FailedVersion {
	firstLine, _, _ := strings.Cut(buildError, "\n")
	cause := cmp.Or(errorLine.FindString(buildError), firstLine)
	return function.FailedVersion{NotBuilt: true, Cause: cause, Details: buildError, Remedy: "Correct or undo the change; weir up has printed the whole output."}
}
