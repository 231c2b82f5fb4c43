package build

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// WriteImageContext fills the directory cfg.Dir with the files that a build of weir up begins with, so that a container
// engine can build the function there. extra is configuration.copy.
func WriteImageContext(ctx context.Context, cfg Config, e *stack.Function, extra []string) (Template, error) {
	stackFile, err := filepath.Abs(cfg.Stack)
	if err != nil {
		return Template{}, err
	}
	listing := sources.List(sources.Selection{Stack: stackFile, Folders: foldersOf(e, extra), Own: cfg.OwnFiles})
	if secrets := listing.Secrets(); len(secrets) > 0 {
		return Template{}, fmt.Errorf("%q is a secret of %s, which no image may contain: take it out of the function's files, and name it in the function's secrets",
			secrets[0], stack.SecretsDir)
	}
	project := &Project{cfg: cfg, dir: filepath.Dir(stackFile)}
	b := &builder{project: project, name: e.Name, dir: cfg.Dir, entry: e, copier: &sources.Copier{Listing: listing}}
	template, err := b.assembleBuildContext(ctx, extra)
	for _, message := range slices.Concat(listing.Skipped, b.copier.Skipped) {
		project.printPrefixed(e.Name, message)
	}
	if err != nil {
		return Template{}, err
	}
	if fileExists(filepath.Join(cfg.Dir, b.handler, ".env")) {
		project.printPrefixed(e.Name, "the handler's .env goes into the image, where every user of the registry can read it: move passwords and keys to the function's secrets")
	}
	if e.Lang == "golang-inproc" {
		if err := b.addWeirModule(); err != nil {
			return Template{}, fmt.Errorf("the source of weir: %w", err)
		}
	}
	return template, makePublic(cfg.Dir)
}

// makePublic lets every user read the files in dir, because an image keeps their permissions, and runs as another user.
func makePublic(dir string) error {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		return os.Chmod(path, sources.PublicMode(info.Mode()))
	})
}

var weirRequirement = regexp.MustCompile(`(` + regexp.QuoteMeta(buildinfo.Module) + `) v\S+`)

// watchdogFolders have the packages of weir that a function can import, and those that they need.
var watchdogFolders = []string{"watchdog", "limiter", "health", "internal/fwatchdog", "internal/http", "internal/host", "internal/base"}

// addWeirModule makes golang-inproc link the watchdog of this program's version. It edits go.mod as text, because only the
// image needs to have Go.
func (b *builder) addWeirModule() error {
	path := filepath.Join(b.dir, "go.mod")
	goMod, err := os.ReadFile(path)
	if err != nil || bytes.Contains(goMod, []byte(buildinfo.Module+" =>")) { // the project has its own source
		return err
	}
	source := b.project.cfg.Weir
	if source.Checkout == "" {
		return os.WriteFile(path, weirRequirement.ReplaceAll(goMod, []byte("$1 "+source.Version)), 0o600)
	}
	for _, folder := range watchdogFolders {
		if err := os.CopyFS(filepath.Join(b.dir, "weir", folder), os.DirFS(filepath.Join(source.Checkout, folder))); err != nil {
			return err
		}
	}
	for from, to := range map[string]string{"go.mod": "weir/go.mod", "go.sum": "go.sum"} {
		text, err := os.ReadFile(filepath.Join(source.Checkout, from))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(b.dir, to), text, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(path, fmt.Appendf(goMod, "\nreplace %s => ./weir\n", buildinfo.Module), 0o600)
}
