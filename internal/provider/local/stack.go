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

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/function"
	"github.com/weir-run/weir/internal/stack"
	"github.com/weir-run/weir/internal/suggest"
)

// maxStackSize is the maximum size of a stack file in bytes.
const maxStackSize = 1 << 20

// definitions are the functions of a stack file, ready to run.
type definitions struct {
	functions []*definition
	// notes has a message for each setting that has no effect.
	notes []string
	errs  []error
}

// load returns the functions of Load, or else those of the stack file.
func (cfg Config) load() (*definitions, error) {
	if cfg.Load == nil {
		return readStack(cfg.Stack, cfg.Namespace)
	}
	file, err := cfg.Load()
	if err != nil {
		return nil, err
	}
	r := &definitions{}
	for _, f := range file.Functions {
		r.function(f, cfg.Namespace)
	}
	return r, errors.Join(r.errs...)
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
func readStack(path, namespace string) (*definitions, error) {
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

func parseStack(text []byte, file, namespace string) (*definitions, error) {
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
		r.entry(name, functions[name])
	}
	return &r.definitions, errors.Join(r.errs...)
}

type stackReader struct {
	definitions
	file      string
	namespace string
}

// addError adds a mistake.
func (r *definitions) addError(at stack.Position, format string, args ...any) {
	r.errs = append(r.errs, at.Errorf(format, args...))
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
				r.addError(stack.Position{File: r.file, Line: others[key].Line}, "%s%.100s: unknown key; did you mean %s?", of, key, meant)
				continue
			}
			r.addError(stack.Position{File: r.file, Line: others[key].Line}, "%s%.100s: unknown key; expected one of %s", of, key, strings.Join(all, ", "))
		}
	}
}

func (r *stackReader) entry(name string, e entry) {
	r.checkKeys(name+".", e.Others, slices.Concat(usedKeys, ignoredKeys), unsupportedKeys)
	f := &stack.Function{
		Name: name, Namespace: e.Namespace, Fprocess: e.Fprocess, URL: e.URL, Environment: e.Environment,
		Labels: e.Labels, Annotations: e.Annotations, Position: stack.Position{File: r.file, Line: e.line},
	}
	var err error
	if f.Directory, err = r.directory(e.Directory); err != nil {
		r.addError(f.Position, "%s: directory: %v", name, err)
	}
	r.function(f, r.namespace)
}

func (r *definitions) function(e *stack.Function, namespace string) {
	name := e.Name
	d := &definition{port: new(serverPort), environment: maps.Clone(e.Environment), directory: e.Directory}
	var err error
	if d.ref, err = function.ParseRef(name, cmp.Or(e.Namespace, namespace)); err != nil || d.ref.Name != name {
		r.addError(e.Position, "%q in namespace %q: expected names of lower case letters, digits and '-' between them, at most 63 long", name, cmp.Or(e.Namespace, namespace))
	}
	for _, variable := range slices.Sorted(maps.Keys(e.Environment)) {
		if variable == "" || strings.ContainsAny(variable, "=\x00") || strings.ContainsRune(e.Environment[variable], 0) {
			r.addError(e.Position, "%s: environment variable %.100q: expected a name without '=', and text without a zero byte", name, variable)
		}
	}
	switch {
	case e.URL == "":
		r.process(d, e)
	case e.Fprocess != "":
		r.addError(e.Position, "%s: both url and fprocess: expected url for what runs elsewhere, else fprocess", name)
	default:
		if d.addr = hostPort(e.URL); d.addr == "" {
			r.addError(e.Position, "%s: url=%.100q: expected http://HOST or http://HOST:PORT, with a port from 1 to 65535", name, e.URL)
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
