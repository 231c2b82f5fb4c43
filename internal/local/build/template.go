package build

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/local/sources"
)

// openFaaSTemplateNames are the built-in templates whose names OpenFaaS uses too, in part for other handlers.
var openFaaSTemplateNames = []string{"bash-streaming", "golang-http", "node", "python3-http"}

// findTemplate returns the template.yml of the function's template, and a function that copies the
// template to the build. dir is where the project may have it; otherwise it is a built-in one.
func (b *builder) findTemplate(ctx context.Context, root *os.Root, dir string) (settings []byte, copyTemplate func() error, err error) {
	if _, err := root.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		settings, err := root.ReadFile(filepath.Join(dir, "template.yml"))
		return settings, func() error { return b.copier.Copy(ctx, sources.Folder{Path: dir}, b.dir) }, err
	}
	lang := filepath.Base(dir)
	builtIn := slices.Contains(BuiltInNames(), lang)
	// Of the template dockerfile, no file is used.
	if source := b.entry.TemplateSource; builtIn && source != "" && !strings.Contains(source, buildinfo.Module) && lang != "dockerfile" {
		return nil, nil, fmt.Errorf("template %s not found in %s: run `faas-cli template pull stack`, or remove it from configuration.templates to use weir's built-in template of that name",
			lang, filepath.Join(root.Name(), "template"))
	}
	if !builtIn {
		return nil, nil, fmt.Errorf("template %s not found in %s: run `faas-cli template store pull %[1]s`, or copy the template there\nbuilt-in templates: %[3]s",
			lang, filepath.Join(root.Name(), "template"), strings.Join(BuiltInNames(), ", "))
	}
	note := "using weir's built-in template " + lang
	if b.entry.ForFaasCLI && slices.Contains(openFaaSTemplateNames, lang) {
		note += "; if the handler is written for OpenFaaS's, run `faas-cli template store pull " + lang + "`"
	}
	if _, noted := b.project.noted.LoadOrStore(b.name+" "+lang, true); !noted {
		b.project.printPrefixed(b.name, note)
	}
	if err := checkHandlerFile(b.copier.Listing, lang, b.entry.Handler); err != nil {
		return nil, nil, err
	}
	settings, err = fs.ReadFile(BuiltInTemplates(), path.Join(lang, "template.yml"))
	return settings, func() error { return copyBuiltIn(lang, b.dir) }, err
}

// handlerFiles are the files that the built-in templates load, each with the other names that work.
var handlerFiles = map[string][]string{
	"bash-streaming": {"handler.sh"},
	"dockerfile":     {"Dockerfile"},
	"node":           {"handler.js", "handler.mjs", "handler.cjs", "handler.ts", "handler.mts", "handler.cts", "handler"},
	"python3-http":   {"handler.py", "handler"},
}

func checkHandlerFile(listing *sources.Listing, lang, handler string) error {
	if err := listing.Err(sources.Folder{Path: handler, IsHandler: true}); err != nil {
		return fmt.Errorf("handler: %w", err)
	}
	names := handlerFiles[lang]
	exists := func(name string) bool { return listing.Has(filepath.Join(handler, name)) }
	if len(names) > 0 && !slices.ContainsFunc(names, exists) {
		return fmt.Errorf("%s has no %s, which the template %s runs: create it, or rename your file", handler, names[0], lang)
	}
	return nil
}

// manifestFiles list the dependencies of a handler.
var manifestFiles = []string{"go.mod", "package.json", "requirements.txt"}

// copyBuiltIn copies a built-in template without its example, which would respond in place of a
// missing handler. It keeps the example's manifests, so that a handler needs none.
func copyBuiltIn(lang, to string) error {
	return fs.WalkDir(BuiltInTemplates(), lang, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		relative := strings.TrimPrefix(name, lang+"/")
		if strings.HasPrefix(relative, defaultHandlerFolder+"/") && !slices.Contains(manifestFiles, e.Name()) {
			return nil
		}
		return copyBuiltInFile(name, filepath.Join(to, relative))
	})
}

func copyBuiltInFile(name, to string) error {
	f, err := BuiltInTemplates().Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return sources.WriteFile(to, f, info.Mode().Perm())
}
