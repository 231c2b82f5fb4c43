package local

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/function"
	"github.com/weir-run/weir/internal/suggest"
	"github.com/weir-run/weir/watchdog"
)

// maxStackSize is the maximum size of a stack file in bytes.
const maxStackSize = 1 << 20

// definition is a function in the stack file.
type definition struct {
	ref function.Ref

	spec            function.Spec
	invalidSettings []function.InvalidSetting
	info            function.Info

	// addr is the HOST:PORT of a function with url, otherwise empty.
	addr string
	// environment has the variables for replicas, including settings of fwatchdog. It still
	// contains $PORT.
	environment map[string]string
	// directory is the working directory of replicas.
	directory string
	// grace is the maximum time that a replica may take to stop.
	grace time.Duration
}

// stack is the content of a stack file.
type stack struct {
	functions []*definition
	// notes has a message for each setting that has no effect.
	notes []string
}

// entry is a function as it is written in the file.
type entry struct {
	line int

	Fprocess    string
	URL         string
	Directory   string
	Namespace   string
	Environment map[string]string
	Labels      map[string]string
	Annotations map[string]string
	Others      map[string]yaml.Node `yaml:",inline"`
}

// Keys of functions that are not in entry. ignoredKeys only matter for building images or on a
// cluster. unsupportedKeys have an effect in OpenFaaS, but not here.
var (
	ignoredKeys = []string{
		"lang", "handler", "image", "registry_auth", "skip_build", "build_options", "build_args", "build_secrets",
		"build_platforms", "platforms", "copy", "publish",
	}
	unsupportedKeys = []string{
		"secrets", "limits", "requests", "constraints", "environment_file", "readonly_root_filesystem",
	}
	usedKeys = []string{"fprocess", "environment", "labels", "annotations", "namespace", "url", "directory"}
	topKeys  = []string{"functions", "provider", "version", "configuration"}
)

// typeNames replaces the names of types in error messages of the YAML library.
var typeNames = strings.NewReplacer("cannot unmarshal", "cannot use", "local.entry", "a function (fprocess: …)",
	"map[string]local.entry", "functions (NAME: …)", "map[string]string", "names with values", "into string", "as text")

// readStack reads a stack file. The error lists all mistakes, one on each line.
func readStack(path, namespace string) (*stack, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("stack file: %w", err)
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, maxStackSize+1))
	if err != nil {
		return nil, fmt.Errorf("stack file: %w", err)
	}
	if len(text) > maxStackSize {
		return nil, fmt.Errorf("%s: longer than %d bytes: expected a stack file", path, maxStackSize)
	}
	return parseStack(text, path, namespace)
}

func parseStack(text []byte, file, namespace string) (*stack, error) {
	var content struct {
		Functions yaml.Node            // may be null: weir starts without functions
		Others    map[string]yaml.Node `yaml:",inline"`
	}
	functions := map[string]entry{}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	err := decoder.Decode(&content)
	if errors.Is(err, io.EOF) || err == nil && content.Functions.IsZero() {
		err = errors.New("no functions: expected functions: and below it NAME: with what each is")
	} else if err == nil {
		err = content.Functions.Decode(&functions)
	}
	for i, key := range content.Functions.Content {
		if e, ok := functions[key.Value]; ok && i%2 == 0 {
			e.line = key.Line
			functions[key.Value] = e
		}
	}
	if err == nil && !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		err = errors.New("expected a single document")
	}
	r := &stackReader{file: file, namespace: namespace}
	if typeError := (*yaml.TypeError)(nil); errors.As(err, &typeError) {
		for _, text := range typeError.Errors {
			r.errs = append(r.errs, fmt.Errorf("%s: %s", file, typeNames.Replace(text)))
		}
		return nil, errors.Join(r.errs...)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	r.checkKeys("", content.Others, topKeys, nil)
	names := slices.SortedFunc(maps.Keys(functions), func(a, b string) int {
		return cmp.Or(cmp.Compare(functions[a].line, functions[b].line), cmp.Compare(a, b))
	})
	for _, name := range names {
		r.function(name, functions[name])
	}
	return &r.stack, errors.Join(r.errs...)
}

type stackReader struct {
	stack
	file      string
	namespace string
	errs      []error
}

// addError adds a mistake. line is 0 if it is unknown.
func (r *stackReader) addError(line int, format string, args ...any) {
	position := r.file
	if line > 0 {
		position += ":" + strconv.Itoa(line)
	}
	r.errs = append(r.errs, fmt.Errorf("%s: %w", position, fmt.Errorf(format, args...)))
}

// checkKeys reports unknown keys as errors and ignored keys as notes. Extensions (x-…) are allowed.
func (r *stackReader) checkKeys(of string, others map[string]yaml.Node, known, ignored []string) {
	for _, key := range slices.Sorted(maps.Keys(others)) {
		switch {
		case slices.Contains(known, key), strings.HasPrefix(key, "x-") && of == "":
		case slices.Contains(ignored, key):
			r.notes = append(r.notes, fmt.Sprintf("%s%s has no effect on local functions", of, key))
		default:
			all := slices.Concat(known, ignored)
			if meant := suggest.Name(key, all); meant != "" {
				r.addError(others[key].Line, "%s%.100s: unknown key; did you mean %s?", of, key, meant)
				continue
			}
			r.addError(others[key].Line, "%s%.100s: unknown key; expected one of %s", of, key, strings.Join(all, ", "))
		}
	}
}

func (r *stackReader) function(name string, e entry) {
	r.checkKeys(name+".", e.Others, slices.Concat(usedKeys, ignoredKeys), unsupportedKeys)
	d := &definition{environment: e.Environment}
	var err error
	if d.directory, err = r.directory(e.Directory); err != nil {
		r.addError(e.line, "%s: directory: %v", name, err)
	}
	if d.ref, err = function.ParseRef(name, cmp.Or(e.Namespace, r.namespace)); err != nil || d.ref.Name != name {
		r.addError(e.line, "%q in namespace %q: expected names of lower case letters, digits and '-' between them, at most 63 long", name, cmp.Or(e.Namespace, r.namespace))
	}
	for _, variable := range slices.Sorted(maps.Keys(e.Environment)) {
		if variable == "" || strings.ContainsAny(variable, "=\x00") || strings.ContainsRune(e.Environment[variable], 0) {
			r.addError(e.line, "%s: environment variable %.100q: expected a name without '=', and text without a zero byte", name, variable)
		}
	}
	switch {
	case e.URL == "":
		r.process(name, d, e)
	case e.Fprocess != "":
		r.addError(e.line, "%s: both url and fprocess: expected url for what runs elsewhere, else fprocess", name)
	default:
		if d.addr = hostPort(e.URL); d.addr == "" {
			r.addError(e.line, "%s: url=%.100q: expected http://HOST or http://HOST:PORT, with a port from 1 to 65535", name, e.URL)
		}
		if len(e.Environment) > 0 {
			r.notes = append(r.notes, name+": environment is not used, for the function runs elsewhere")
		}
	}
	d.applySettings(e)
	r.functions = append(r.functions, d)
}

// directory returns the absolute path of a working directory, which is relative to that of the stack
// file.
func (r *stackReader) directory(path string) (string, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(r.file), path)
	}
	return filepath.Abs(path)
}

// hostPort returns the HOST:PORT of a url, or "" if it is invalid.
func hostPort(text string) string {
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

// samplePorts are the ports for the validation of settings.
var samplePorts = ports{function: 20001, metrics: 20002, handler: 20003}

// graceMargin is the additional time for fwatchdog to stop after its timeouts.
const graceMargin = 5 * time.Second

// process reads the settings of replicas, and validates them with fwatchdog's own code.
func (r *stackReader) process(name string, d *definition, e entry) {
	if d.environment == nil {
		d.environment = map[string]string{}
	}
	env := d.environment
	if e.Fprocess != "" {
		// fprocess takes precedence over the environment, as in OpenFaaS.
		for _, variable := range []string{"function_process", "WATCHDOG_FPROCESS", "WATCHDOG_FUNCTION_PROCESS"} {
			delete(env, variable)
		}
		env["fprocess"] = e.Fprocess
	}
	isHTTP := lookupSetting(env, "mode") == string(watchdog.ModeHTTP)
	command := lookupSetting(env, "function_process", "fprocess")
	upstream := lookupSetting(env, "http_upstream_url", "upstream_url")
	if command == "" && lookupSetting(env, "mode") != string(watchdog.ModeStatic) && (!isHTTP || upstream == "") {
		r.addError(e.line, "%s: no fprocess: expected the handler's command, as fprocess or environment.fprocess, or url where it runs elsewhere", name)
		return
	}
	if isHTTP && command != "" {
		if upstream == "" {
			upstream = "http://127.0.0.1:" + cmp.Or(env["http_port"], "$PORT")
			env["upstream_url"] = upstream
		}
		switch {
		case expandPort(upstream, 1) != upstream:
			env["http_port"] = cmp.Or(env["http_port"], "$PORT") // servers of templates listen on it
		case !strings.HasPrefix(upstream, "unix:") && e.Annotations["weir/max"] != "1":
			r.notes = append(r.notes, fmt.Sprintf("%s: upstream_url %.100q has a fixed port, on which a second replica cannot listen: let the handler listen on $PORT", name, upstream))
		}
	}
	for _, variable := range []string{"port", "metrics_port", "listen_address", "PORT", "TMPDIR"} {
		if lookupSetting(env, variable) != "" {
			r.notes = append(r.notes, name+": "+variable+" is not used: each replica has its own")
		}
	}
	cfg, err := watchdog.FromEnv(validationEnv(env), watchdog.ModeStreaming)
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			r.addError(e.line, "%s: %v", name, err)
		}
	}
	for _, warning := range cfg.Warnings() {
		r.notes = append(r.notes, name+": "+warning)
	}
	d.grace = cfg.HealthcheckInterval + cfg.ShutdownTimeout + cfg.KillGrace + graceMargin
}

// applySettings creates the specification of the function from its labels and annotations.
func (d *definition) applySettings(e entry) {
	kind := function.KindProcess
	if d.addr != "" {
		kind = function.KindURL
	}
	src := function.Sources{Kind: kind, Namespace: d.ref.Namespace, Name: d.ref.Name, Annotations: e.Annotations, Labels: e.Labels}
	if _, hasMark, _ := function.Parse(src); !hasMark {
		src.Annotations = merge(e.Annotations, map[string]string{"weir/function": "true"})
	}
	d.spec, _, d.invalidSettings = function.Parse(src)
	d.info = function.Info{
		Image: e.URL, EnvVars: d.environment,
		EnvProcess: lookupSetting(d.environment, "function_process", "fprocess"),
		Labels:     e.Labels, Annotations: e.Annotations,
	}
	if d.addr == "" {
		program, _, _ := strings.Cut(strings.TrimSpace(d.info.EnvProcess), " ")
		d.info.Image = filepath.Base(program)
	}
}
