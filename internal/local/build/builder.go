package build

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"

	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// builder builds one function.
type builder struct {
	project *Project
	name    string
	dir     string
	entry   *stack.Function
	copier  *sources.Copier
	// handler is the directory of the handler, relative to dir.
	handler string
	env     map[string]string
	// dependencies are the results of cachedDependencyDir.
	dependencies []string
}

func (b *builder) build(ctx context.Context, extra []string) error {
	template, err := b.assembleBuildContext(ctx, extra)
	if err != nil {
		return err
	}
	fprocess := template.Fprocess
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
	return nil
}
