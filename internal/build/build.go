// Package build prepares the functions of a faas-cli project for the local provider, without a
// container engine. It combines each handler with its template, installs dependencies, and writes a
// stack file with the settings of the template's Dockerfile.
package build

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/function"
)

// Config has the settings of a Project.
type Config struct {
	// Stack is the path of the stack file. Templates and handlers are in its directory.
	Stack string
	// Dir is the directory for everything that is built. Only one Project may use it.
	Dir string
	// Output receives errors and progress, each line after the name of the function.
	Output io.Writer
	// Weir is the source of this program.
	Weir Source
}

// Project is a stack file with its handlers and templates.
type Project struct {
	cfg     Config
	sources string // directory of the stack file
	ports   atomic.Uint32
	noted   sync.Map // functions and built-in templates that have been printed

	sum       string // of all sources at the last Build
	functions map[string]*builtFunction
}

// builtFunction is the last successful build of a function.
type builtFunction struct {
	sum    string // of the sources at the last attempt
	entry  *entry // nil if no build has succeeded
	builds []string
}

// entry is a function in a stack file.
type entry struct {
	Lang        string            `yaml:"lang,omitempty"`
	Handler     string            `yaml:"handler,omitempty"`
	Fprocess    string            `yaml:"fprocess,omitempty"`
	Directory   string            `yaml:"directory,omitempty"`
	Environment map[string]string `yaml:"environment,omitempty"`
	Annotations map[string]string `yaml:"annotations,omitempty"`
	BuildArgs   map[string]string `yaml:"build_args,omitempty"`
	Others      map[string]any    `yaml:",inline"`
}

type stack struct {
	Functions     map[string]*entry `yaml:"functions"`
	Configuration struct {
		Copy []string `yaml:"copy,omitempty"`
	} `yaml:"configuration,omitempty"`
	Others map[string]any `yaml:",inline"`
}

// buildPattern matches the directories of builds in the directory of a function.
const buildPattern = "build-*"

// keptBuilds is the number of builds of a function that are kept. An old build is in use until a new
// one is ready, which may take several changes.
const keptBuilds = 10

// New returns a Project without building it. It removes the builds of earlier runs, but keeps their
// dependencies.
func New(cfg Config) (*Project, error) {
	path, err := filepath.Abs(cfg.Stack)
	if err != nil {
		return nil, err
	}
	cfg.Stack = path
	old, _ := filepath.Glob(filepath.Join(cfg.Dir, "*", buildPattern))
	for _, dir := range old {
		if err := os.RemoveAll(dir); err != nil {
			return nil, err
		}
	}
	return &Project{cfg: cfg, sources: filepath.Dir(path), functions: map[string]*builtFunction{}}, nil
}

// Stack returns the path of the stack file that Build writes.
func (p *Project) Stack() string { return filepath.Join(p.cfg.Dir, "stack.yaml") }

// Build builds all functions whose sources have changed, and writes the stack file for the local
// provider. If a function fails, Build prints the error, and the stack has the function's last
// successful build. An error means that the stack file is invalid; then nothing changes.
func (p *Project) Build(ctx context.Context) error {
	p.sum = p.sourcesSum()
	s, err := p.readStack()
	if err != nil {
		return err
	}
	var building sync.WaitGroup
	built := map[string]*builtFunction{}
	for name, e := range s.Functions {
		f := cmp.Or(p.functions[name], &builtFunction{})
		built[name] = f
		sum := p.functionSum(e, s.Configuration.Copy)
		if sum == f.sum {
			continue
		}
		f.sum = sum
		building.Go(func() {
			if err := p.buildFunction(ctx, name, e, s.Configuration.Copy, f); err != nil {
				p.print(name, "not built: "+err.Error())
			}
		})
	}
	building.Wait()
	p.functions = built
	s.Functions = map[string]*entry{}
	for name, f := range built {
		if f.entry != nil {
			s.Functions[name] = f.entry
		}
	}
	text, err := yaml.Marshal(s)
	if err != nil {
		return err
	}
	return os.WriteFile(p.Stack(), text, 0o600)
}

func (p *Project) readStack() (*stack, error) {
	text, err := os.ReadFile(p.cfg.Stack)
	if err != nil {
		return nil, err
	}
	s := new(stack)
	if err := yaml.Unmarshal(text, s); err != nil {
		return nil, fmt.Errorf("%s: %w", p.cfg.Stack, err)
	}
	var errs []error
	for name, e := range s.Functions {
		// The name becomes the name of a directory.
		if ref, err := function.ParseRef(name, "default"); err != nil || ref.Name != name {
			errs = append(errs, fmt.Errorf("%s: function %q: expected a name of lower case letters, digits and '-'", p.cfg.Stack, name))
		}
		if e == nil {
			errs = append(errs, fmt.Errorf("%s: function %q has no settings: expected lang and handler", p.cfg.Stack, name))
		}
	}
	return s, errors.Join(errs...)
}

// Functions returns the names of the functions that have been built.
func (p *Project) Functions() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(p.functions)) {
		if p.functions[name].entry != nil {
			names = append(names, name)
		}
	}
	return names
}

// print writes a message with the name of the function before each line.
func (p *Project) print(name, message string) {
	var text strings.Builder
	for line := range strings.SplitSeq(strings.TrimSpace(message), "\n") {
		fmt.Fprintf(&text, "%s | %s\n", name, line)
	}
	_, _ = io.WriteString(p.cfg.Output, text.String())
}

// buildFunction builds a function in a new directory, because the last build may still be running.
func (p *Project) buildFunction(ctx context.Context, name string, e *entry, extra []string, f *builtFunction) error {
	if e.Lang == "" || e.Handler == "" {
		e.Directory = p.sources
		f.entry = e
		return nil
	}
	parent := filepath.Join(p.cfg.Dir, name)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, buildPattern)
	if err != nil {
		return err
	}
	b := &builder{project: p, name: name, dir: dir, entry: e}
	if err := b.build(ctx, extra); err != nil {
		_ = os.RemoveAll(dir)
		return err
	}
	f.entry = b.entry
	f.builds = append(f.builds, dir)
	if len(f.builds) > keptBuilds {
		_ = os.RemoveAll(f.builds[0])
		f.builds = f.builds[1:]
	}
	return nil
}

// builder builds one function.
type builder struct {
	project *Project
	name    string
	dir     string
	entry   *entry
	// handler is the directory of the handler, relative to dir.
	handler string
	env     map[string]string
}

func (b *builder) build(ctx context.Context, extra []string) error {
	fprocess, err := b.combine(extra)
	if err != nil {
		return err
	}
	image, err := readDockerfile(filepath.Join(b.dir, "Dockerfile"), b.entry.BuildArgs)
	if err != nil {
		return err
	}
	if b.env, err = image.settings(b.dir); err != nil {
		return err
	}
	if b.entry.Lang == "dockerfile" && b.env["fprocess"] != "" {
		fprocess = "" // that of template.yml is only an example
	}
	if fprocess = cmp.Or(b.entry.Fprocess, fprocess); fprocess != "" {
		b.env["fprocess"] = fprocess
	}
	maps.Copy(b.env, b.entry.Environment)
	b.env["prefix_logs"] = cmp.Or(b.env["prefix_logs"], "false") // weir adds the name of the function
	if err := b.separateInproc(ctx); err != nil {
		return err
	}
	if err := b.usePort(); err != nil {
		return err
	}
	if err := b.install(ctx); err != nil {
		return err
	}
	b.entry.Fprocess, b.entry.Directory, b.entry.Environment = "", b.dir, b.env
	return nil
}
