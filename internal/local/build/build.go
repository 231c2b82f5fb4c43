// Package build prepares the functions of a faas-cli project for the local provider, without a
// container engine. It combines each handler with its template, installs dependencies, and adds the
// settings of the template's Dockerfile to the function.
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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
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
	Weir WeirModuleSource
}

// Project is a stack file with its handlers and templates.
type Project struct {
	cfg     Config
	sources string   // directory of the stack file
	noted   sync.Map // functions and built-in templates that have been printed

	reader    stack.Reader
	read      *stack.File // the last version without errors
	built     atomic.Pointer[stack.File]
	rejected  atomic.Pointer[error] // the error of the last Build, or nil
	sum       string                // of all sources at the last Build
	functions map[string]*builtFunction
}

// builtFunction is the last successful build of a function.
type builtFunction struct {
	sum     string          // of the sources at the last attempt
	entry   *stack.Function // nil if no build has succeeded
	builds  []cachedBuild
	failure string // of the last attempt, or ""
	// rebuildAt is the earliest time for another attempt to replace a deleted build.
	rebuildAt time.Time
}

// buildDirPattern matches the directories of builds in the directory of a function.
const buildDirPattern = "build-*"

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
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is a directory, a pipe or a device: expected a stack file that weir can watch for changes", cfg.Stack)
	}
	old, _ := filepath.Glob(filepath.Join(cfg.Dir, "*", buildDirPattern))
	for _, dir := range old {
		if err := os.RemoveAll(dir); err != nil {
			return nil, err
		}
	}
	return &Project{
		cfg: cfg, sources: filepath.Dir(path), functions: map[string]*builtFunction{},
		reader: stack.Reader{Path: cfg.Stack, Options: stack.Options{LookupEnv: os.LookupEnv}},
	}, nil
}

// Load returns the functions of the last successful Build, and the error of a later one. It may be called during a Build.
func (p *Project) Load() (*stack.File, error) {
	if file := p.built.Load(); file != nil {
		if err := p.rejected.Load(); err != nil {
			return file, *err
		}
		return file, nil
	}
	return nil, errors.New("the functions are not built yet")
}

// FunctionNames returns the names in the stack file, also of functions that could not be built. Call it after a successful
// Build, and before Watch.
func (p *Project) FunctionNames() (names []string) {
	for _, e := range p.read.Functions {
		names = append(names, e.Name)
	}
	return names
}

// Build builds all functions whose sources have changed. If a function fails, Build prints the error,
// and Load returns the function's last successful build, with the present weir/keys.
// An error means that the stack file is invalid; then nothing changes.
func (p *Project) Build(ctx context.Context) error { return p.build(ctx, (*sync.WaitGroup).Wait) }

// build calls wait to wait for the builds. That may change weir/keys in p.read.
func (p *Project) build(ctx context.Context, wait func(building *sync.WaitGroup)) error {
	file, err := p.readStack()
	if err != nil {
		p.sum = p.withSourceChecksums(p.reader.LastReadChecksum())
		p.rejected.Store(&err)
		return err
	}
	p.read = file
	p.sum = p.withSourceChecksums(p.reader.LastReadChecksum())
	var building sync.WaitGroup
	built := map[string]*builtFunction{}
	for _, e := range file.Functions {
		f := cmp.Or(p.functions[e.Name], &builtFunction{})
		built[e.Name] = f
		sum := p.functionChecksum(e, file.Copy)
		if sum == f.sum {
			continue
		}
		f.sum, f.failure = sum, ""
		entry := e.Clone()
		building.Go(func() {
			if err := p.buildFunction(ctx, e.Name, entry, file.Copy, f); err != nil {
				f.failure = err.Error()
				p.printPrefixed(e.Name, "not built: "+err.Error())
				p.printPrefixed(e.Name, "it is defined in "+e.Position.String())
			}
		})
	}
	wait(&building)
	p.functions = built
	result := &stack.File{Path: file.Path, Warnings: file.Warnings, Notes: file.Notes}
	for _, e := range file.Functions {
		if last := built[e.Name].entry; last != nil {
			if built[e.Name].failure == "" {
				last.Labels, last.Annotations = e.Labels, e.Annotations
			} else {
				copyKeys(last, e)
			}
			last = last.Clone()
			last.Position, last.Keys = e.Position, e.Keys // lines move without a new build
			last.BuildError = built[e.Name].failure
			result.Functions = append(result.Functions, last)
		}
	}
	p.built.Store(result)
	p.rejected.Store(nil)
	return nil
}

func (p *Project) readStack() (*stack.File, error) {
	file, err := p.reader.Read()
	if file == nil {
		return nil, err
	}
	errs := []error{err}
	for _, e := range file.Functions {
		// The name becomes the name of a directory.
		if ref, err := function.ParseRef(e.Name, "default"); err != nil || ref.Name != e.Name {
			errs = append(errs, e.Position.Errorf("function %.100q: expected a name of lower case letters, digits and '-'", e.Name))
		} else if at, ok := e.Keys["directory"]; ok && needsBuild(e) {
			file.Warnings = append(file.Warnings, at.Sprintf("%s.directory is not used: a function with lang and handler runs in the directory of its build", e.Name))
		}
	}
	return file, errors.Join(errs...)
}

func needsBuild(e *stack.Function) bool { return e.Lang != "" && e.Handler != "" }

// printPrefixed writes a message with the name of the function before each line.
func (p *Project) printPrefixed(name, message string) {
	var text strings.Builder
	for line := range strings.SplitSeq(strings.TrimSpace(message), "\n") {
		fmt.Fprintf(&text, "%s | %s\n", name, line)
	}
	_, _ = io.WriteString(p.cfg.Output, text.String())
}

// buildFunction builds a function in a new directory, because the last build may still be running.
func (p *Project) buildFunction(ctx context.Context, name string, e *stack.Function, extra []string, f *builtFunction) error {
	if !needsBuild(e) {
		f.entry = e
		return nil
	}
	parent := filepath.Join(p.cfg.Dir, name)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, buildDirPattern)
	if err != nil {
		return err
	}
	b := &builder{project: p, name: name, dir: dir, entry: e}
	if err := b.build(ctx, extra); err != nil {
		_ = os.RemoveAll(dir)
		return err
	}
	f.entry, f.rebuildAt = b.entry, time.Time{}
	f.builds = append(f.builds, cachedBuild{dir, b.dependencies})
	if len(f.builds) > keptBuilds {
		_ = os.RemoveAll(f.builds[0].dir)
		f.builds = f.builds[1:]
	}
	return nil
}

// builder builds one function.
type builder struct {
	project *Project
	name    string
	dir     string
	entry   *stack.Function
	// handler is the directory of the handler, relative to dir.
	handler string
	env     map[string]string
	// dependencies are the results of cachedDependencyDir.
	dependencies []string
}

func (b *builder) build(ctx context.Context, extra []string) error {
	fprocess, err := b.assembleBuildContext(extra)
	if err != nil {
		return err
	}
	image, err := readDockerfile(filepath.Join(b.dir, "Dockerfile"), b.entry.BuildArgs)
	if err != nil {
		return err
	}
	b.env, err = image.processEnv(b.dir)
	if err != nil {
		return err
	}
	if b.entry.Lang == "dockerfile" && b.env["fprocess"] != "" {
		fprocess = "" // that of template.yml is only an example
	}
	maps.Copy(b.env, b.entry.Environment)
	fprocess = cmp.Or(b.entry.Fprocess, b.entry.Environment["fprocess"], fprocess)
	if fprocess != "" {
		b.env["fprocess"] = fprocess
	}
	b.env["prefix_logs"] = cmp.Or(b.env["prefix_logs"], "false") // weir adds the name of the function
	if err := b.convertInprocToHTTP(ctx); err != nil {
		return err
	}
	if err := b.configureServerPort(); err != nil {
		return err
	}
	if err := b.installAndCompile(ctx); err != nil {
		return err
	}
	if b.entry.Fprocess != "" { // it also overrides the other names of the setting
		b.entry.Fprocess = b.env["fprocess"]
	}
	b.entry.Directory, b.entry.Environment = b.dir, b.env
	return os.WriteFile(filepath.Join(b.dir, completeMarkerFile), nil, 0o600)
}
