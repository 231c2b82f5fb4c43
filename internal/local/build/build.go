// Package build prepares the functions of a faas-cli project for the local provider, without a
// container engine. It combines each handler with its template, installs dependencies, and adds the
// settings of the template's Dockerfile to the function.
//
// The stack file and each function are followed by a goroutine of their own, so that no folder or build delays another.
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

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/builddir"
	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// Config has the settings of a Project.
type Config struct {
	// Stack is the path of the stack file. Templates and handlers are in its directory.
	Stack string
	// Dir is the cache for dependencies. Only one Project may use it.
	Dir string
	// BuildsDir is for the builds, which have the handlers' files. Only one Project may use it. The default is Dir.
	BuildsDir string
	// OwnFiles are the paths of weir's log and directories. If they are in a handler's folder, no build gets them.
	OwnFiles []string
	// Output receives errors and progress, each line after the name of the function.
	Output io.Writer
	// Weir is the source of this program.
	Weir WeirModuleSource
}

// Project is a stack file with its handlers and templates. Use New, Build, Watch and Close in this order.
type Project struct {
	cfg      Config
	dir      string // the absolute directory of the stack file
	notifier *sources.Notifier
	noted    sync.Map // functions and built-in templates that have been printed
	// earlier has the builds that New has found, by the name of their function.
	earlier map[string]*builddir.Set
	// changed means that Load has a new result.
	changed chan struct{}

	reading sync.Mutex
	reader  stack.Reader

	mu       sync.Mutex
	file     *stack.File // the last version without errors
	rejected error       // why a later version is not used, or nil
	// functions also has those that were removed from the file, whose builds may still be in use.
	functions map[string]*projectFunction
}

// New returns a Project without building it. It takes over the dependencies and the handlers' files of earlier runs.
func New(cfg Config) (*Project, error) {
	path, err := filepath.Abs(cfg.Stack)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is a directory, a pipe or a device: expected a stack file that weir can watch for changes", cfg.Stack)
	}
	cfg.BuildsDir = cmp.Or(cfg.BuildsDir, cfg.Dir)
	p := &Project{
		cfg: cfg, dir: filepath.Dir(path), functions: map[string]*projectFunction{}, changed: make(chan struct{}, 1),
		reader: stack.Reader{Path: cfg.Stack, Options: stack.Options{LookupEnv: os.LookupEnv}},
	}
	markUsed(cfg.BuildsDir)
	p.earlier = p.openBuildDirs(cfg.BuildsDir)
	p.notifier = sources.NewNotifier(func(message string) { p.printPrefixed("weir up", message) })
	return p, nil
}

// Close deletes the builds except for the handlers' files, so nothing may run from them any more.
func (p *Project) Close() {
	p.notifier.Close()
	for _, f := range p.allFunctions() {
		f.dirs.Close()
	}
}

// Build reads the stack file, and builds all functions whose sources or settings have changed. If a function fails,
// Build prints the error. An error means that the stack file is invalid; then nothing changes.
func (p *Project) Build(ctx context.Context) error {
	if err := p.readStack(); err != nil {
		return err
	}
	var building sync.WaitGroup
	for _, f := range p.allFunctions() {
		building.Go(func() { f.update(ctx, false) })
	}
	building.Wait()
	select {
	case <-p.changed: // the caller loads this result itself
	default:
	}
	return nil
}

// Load returns the last successful build of each function with its present labels and annotations, and the error of a
// later stack file. Call it after a successful Build.
func (p *Project) Load() (*stack.File, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	result := &stack.File{Path: p.file.Path, Warnings: p.file.Warnings, Notes: p.file.Notes}
	for _, e := range p.file.Functions {
		f := p.functions[e.Name]
		if runnable := f.runnable(); runnable != nil {
			result.Functions = append(result.Functions, runnable)
		} else if f.failure != "" {
			result.Unbuilt = append(result.Unbuilt, &stack.Function{Name: e.Name, Namespace: e.Namespace, Annotations: e.Annotations, Labels: e.Labels, BuildError: f.failure})
		}
	}
	return result, p.rejected
}

// FunctionNames returns the names in the stack file, also of functions that could not be built. Call it after a successful Build.
func (p *Project) FunctionNames() (names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.file.Functions {
		names = append(names, e.Name)
	}
	return names
}

func (p *Project) allFunctions() []*projectFunction {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Values(p.functions))
}

// readStack reads the stack file, and gives each function its entry.
func (p *Project) readStack() error {
	p.reading.Lock()
	defer p.reading.Unlock()
	file, err := p.readValidStack()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rejected = err
	if err != nil {
		return err
	}
	p.file = file
	entries := map[string]*stack.Function{}
	for _, e := range file.Functions {
		entries[e.Name] = e
		if p.functions[e.Name] == nil {
			dirs := p.earlier[e.Name]
			if dirs == nil {
				dirs = p.openBuildDir(p.cfg.BuildsDir, e.Name)
			}
			p.functions[e.Name] = &projectFunction{project: p, name: e.Name, watcher: sources.NewWatcher(p.notifier), dirs: dirs}
		}
	}
	for name, f := range p.functions {
		f.want(entries[name])
	}
	return nil
}

func (p *Project) readValidStack() (*stack.File, error) {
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
