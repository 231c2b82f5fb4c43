package build

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// defaultHandlerFolder is where a template expects the handler.
const defaultHandlerFolder = "function"

// Template is the content of a template.yml.
type Template struct {
	Fprocess string
	Folder   string `yaml:"handler_folder"`
	// Welcome tells the author of a new function where to begin.
	Welcome      string        `yaml:"welcome_message"`
	BuildOptions []BuildOption `yaml:"build_options"`
}

// BuildOption is a set of system packages that an image can get.
type BuildOption struct {
	Name     string
	Packages []string
}

// assembleBuildContext copies the template and then the handler to the build directory, as faas-cli does.
func (b *builder) assembleBuildContext(ctx context.Context, extra []string) (settings Template, err error) {
	// Paths in a Root cannot leave it, not even through symbolic links.
	root, err := os.OpenRoot(b.project.dir)
	if err != nil {
		return settings, err
	}
	defer func() { _ = root.Close() }()
	template, err := templatePath(b.entry.Lang)
	if err != nil {
		return settings, err
	}
	text, copyTemplate, err := b.findTemplate(ctx, root, template)
	if err != nil {
		return settings, err
	}
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return settings, fmt.Errorf("%s: %w", filepath.Join(template, "template.yml"), err)
	}
	if b.entry.Lang != "dockerfile" { // its Dockerfile is in the directory of the handler
		b.handler = defaultHandlerFolder
		if settings.Folder != "" {
			b.handler = settings.Folder
		}
		if !filepath.IsLocal(b.handler) {
			return settings, fmt.Errorf("%s: handler_folder %q: expected a path inside the template", filepath.Join(template, "template.yml"), b.handler)
		}
		if err := copyTemplate(); err != nil {
			return settings, fmt.Errorf("template: %w", err)
		}
	}
	target := filepath.Join(b.dir, b.handler)
	if err := b.copier.Copy(ctx, sources.Folder{Path: b.entry.Handler, IsHandler: true}, target); err != nil {
		return settings, fmt.Errorf("handler: %w", err)
	}
	for _, path := range extra {
		if err := b.copier.Copy(ctx, sources.Folder{Path: path}, filepath.Join(target, filepath.Clean("/"+path))); err != nil {
			return settings, fmt.Errorf("configuration.copy: %w", err)
		}
	}
	return settings, nil
}

func templatePath(lang string) (string, error) {
	if lang != filepath.Base(lang) || !filepath.IsLocal(lang) || lang == "." {
		return "", fmt.Errorf("lang %q: expected the name of a template", lang)
	}
	return filepath.Join("template", lang), nil
}

// foldersOf returns what assembleBuildContext copies from the project.
func foldersOf(e *stack.Function, extra []string) []sources.Folder {
	if e == nil || !needsBuild(e) {
		return nil
	}
	folders := []sources.Folder{{Path: filepath.Join("template", e.Lang)}, {Path: e.Handler, IsHandler: true}}
	for _, path := range extra {
		if folder := (sources.Folder{Path: path}); !slices.Contains(folders, folder) {
			folders = append(folders, folder)
		}
	}
	return folders
}
