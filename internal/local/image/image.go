// Package image builds the functions of a stack file as container images, and pushes them. A container engine does the work.
//
// After a push, a file beside the stack file records the image's digest. An image whose inputs have not changed since
// then is not built again, so it keeps its digest. Pin adds that digest to the image's name while the function's sources
// are those that were pushed.
package image

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/weir-run/weir/internal/local/build"
	"github.com/weir-run/weir/internal/local/stack"
)

// Builder builds images. Set its fields, and call Build.
type Builder struct {
	// Engine is docker, podman, buildah or the path of one. If it is empty, Build takes the first that works.
	Engine string
	// EngineArgs are further arguments of the engine's build command.
	EngineArgs []string
	// Platform is that of the images, such as linux/amd64.
	Platform string
	// BuildArgs override those of the stack file, and BuildOptions are added to its own.
	BuildArgs    map[string]string
	BuildOptions []string
	// Push pushes and records the images. With Rebuild, that includes those whose inputs have not changed.
	Push, Rebuild bool
	// Fwatchdog is the path of that program, or "" if this machine has none.
	Fwatchdog string
	// OwnFiles, Weir and Output are as in build.Config. Output also gets the engine's messages.
	OwnFiles []string
	Weir     build.WeirModuleSource
	Output   io.Writer

	engine *engine
}

// Build builds the functions that have a handler, one after another, and stops at the first error.
func (b *Builder) Build(ctx context.Context, file *stack.File) error {
	targets, err := b.targetsOf(file)
	if err != nil {
		return err
	}
	var pushed records
	if b.Push {
		pushed, err = readRecords(file.Path)
		if err != nil {
			return err
		}
	}
	b.engine, err = findEngine(ctx, b.Engine, b.Platform, b.Output)
	if err != nil {
		return err
	}
	for _, t := range targets {
		if err := b.buildTarget(ctx, file, t, pushed[t.name.String()]); err != nil {
			return t.Position.Errorf("%s: %w", t.Name, err)
		}
	}
	return nil
}

// buildTarget builds one image. last is the record of its last push, if that matters.
func (b *Builder) buildTarget(ctx context.Context, file *stack.File, t target, last record) error {
	dir, err := os.MkdirTemp("", "weir-build-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	next := record{Handler: t.Handler}
	if b.Push { // before the copy, so that an edit during the build counts as a later one
		next.Sources, err = sourcesChecksum(file, t.Handler, b.OwnFiles)
		if err != nil {
			return err
		}
	}
	in, err := b.prepare(ctx, file, t.Function, dir)
	if err != nil {
		return err
	}
	next.Inputs, err = in.checksum(b.Platform, b.EngineArgs)
	if err != nil {
		return err
	}
	if !b.Rebuild && next.Inputs == last.Inputs && b.engine.canPull(ctx, t.name, last.Digest) {
		b.printf(t.Function, "unchanged: %s@%s", t.name, last.Digest)
		next.Digest = last.Digest
		return writeRecord(file.Path, t.name.String(), next)
	}
	b.printf(t.Function, "building %s for %s with %s", t.name, b.Platform, b.engine)
	if err := b.runBuild(ctx, t, in); err != nil {
		return err
	}
	if !b.Push {
		b.printf(t.Function, "built %s", t.name)
		return nil
	}
	next.Digest, err = b.engine.push(ctx, t.name, filepath.Join(dir, "digest"))
	if err != nil {
		return err
	}
	b.printf(t.Function, "pushed %s@%s", t.name, next.Digest)
	return writeRecord(file.Path, t.name.String(), next)
}

func (b *Builder) runBuild(ctx context.Context, t target, in *inputs) error {
	if in.watchdog != "" {
		name, err := b.buildWatchdogImage(ctx, in.watchdog)
		if err != nil {
			return fmt.Errorf("the image with fwatchdog: %w", err)
		}
		in.args[watchdogArg] = name
	}
	var flags []string
	for _, name := range slices.Sorted(maps.Keys(in.args)) {
		flags = append(flags, "--build-arg="+name+"="+in.args[name])
	}
	return b.engine.build(ctx, in.context, t.name.String(), slices.Concat(flags, b.EngineArgs))
}

func (b *Builder) printf(f *stack.Function, format string, args ...any) {
	fmt.Fprintf(b.Output, "%s | %s\n", f.Name, fmt.Sprintf(format, args...))
}
