package build

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/local/stack"
)

// defaultHandlerFolder is where a template expects the handler.
const defaultHandlerFolder = "function"

// assembleBuildContext copies the template and then the handler to the build directory, as faas-cli does. It
// returns the fprocess of template.yml.
func (b *builder) assembleBuildContext(extra []string) (fprocess string, err error) {
	// Paths in a Root cannot leave it, not even through symbolic links.
	root, err := os.OpenRoot(b.project.sources)
	if err != nil {
		return "", err
	}
	defer func() { _ = root.Close() }()
	template, err := templatePath(b.entry.Lang)
	if err != nil {
		return "", err
	}
	var settings struct {
		Fprocess string
		Folder   string `yaml:"handler_folder"`
	}
	text, copyTemplate, err := b.findTemplate(root, template)
	if err != nil {
		return "", err
	}
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return "", fmt.Errorf("%s: %w", filepath.Join(template, "template.yml"), err)
	}
	if b.entry.Lang != "dockerfile" { // its Dockerfile is in the directory of the handler
		b.handler = defaultHandlerFolder
		if settings.Folder != "" {
			b.handler = settings.Folder
		}
		if !filepath.IsLocal(b.handler) {
			return "", fmt.Errorf("%s: handler_folder %q: expected a path inside the template", filepath.Join(template, "template.yml"), b.handler)
		}
		if err := copyTemplate(); err != nil {
			return "", fmt.Errorf("template: %w", err)
		}
	}
	target := filepath.Join(b.dir, b.handler)
	if err := copyTree(root, b.entry.Handler, target, "build", "template"); err != nil {
		return "", fmt.Errorf("handler: %w", err)
	}
	for _, path := range extra {
		if err := copyTree(root, path, filepath.Join(target, filepath.Clean("/"+path))); err != nil {
			return "", fmt.Errorf("configuration.copy: %w", err)
		}
	}
	return settings.Fprocess, nil
}

func templatePath(lang string) (string, error) {
	if lang != filepath.Base(lang) || !filepath.IsLocal(lang) || lang == "." {
		return "", fmt.Errorf("lang %q: expected the name of a template", lang)
	}
	return filepath.Join("template", lang), nil
}

// isGenerated reports whether tools have created a directory next to sources. Build installs its own
// dependencies.
func isGenerated(root *os.Root, path string) bool {
	if slices.Contains([]string{".git", "__pycache__", "node_modules"}, filepath.Base(path)) {
		return true
	}
	_, err := root.Stat(filepath.Join(path, "pyvenv.cfg")) // a virtual environment can have any name
	return err == nil
}

// maxDepth stops the copy of a symbolic link to a parent directory.
const maxDepth = 50

// copyTree copies a file or the content of a directory. It follows symbolic links and overwrites
// existing files. skipped are names in the top directory.
func copyTree(root *os.Root, from, to string, skipped ...string) error {
	source, err := root.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()
	info, err := source.Stat()
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() {
		return copyFile(source, to, info.Mode().Perm())
	}
	if !info.IsDir() || strings.Count(from, string(filepath.Separator)) > maxDepth {
		return fmt.Errorf("%s: expected files and directories, at most %d levels deep", from, maxDepth)
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	names, err := source.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		// A handler in the directory of the stack file must not get the secrets of all functions.
		if filepath.Join(from, name) == stack.SecretsDir {
			continue
		}
		if slices.Contains(skipped, name) || isGenerated(root, filepath.Join(from, name)) {
			continue
		}
		if err := copyTree(root, filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from io.Reader, to string, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, mode|0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, from)
	return errors.Join(err, f.Close())
}

// functionChecksum returns a checksum of a function's settings, and of the names, sizes and modification
// times of its sources. It omits labels and annotations, which no build reads, and so also the stack file.
func (p *Project) functionChecksum(e *stack.Function, extra []string) string {
	hash := sha256.New()
	settings := *e
	settings.Position, settings.Keys = stack.Position{}, nil
	settings.Labels, settings.Annotations = nil, nil
	_ = json.NewEncoder(hash).Encode(settings)
	if !needsBuild(e) {
		return string(hash.Sum(nil))
	}
	root, err := os.OpenRoot(p.sources)
	if err != nil {
		return ""
	}
	defer func() { _ = root.Close() }()
	for _, top := range append([]string{filepath.Join("template", e.Lang), e.Handler}, extra...) {
		top = filepath.ToSlash(filepath.Clean(top))
		release, _ := filepath.EvalSymlinks(filepath.Join(p.sources, top)) // the files of two releases can have the same times
		fmt.Fprintln(hash, release)
		_ = fs.WalkDir(root.FS(), top, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil // Build reports it
			}
			if entry.IsDir() && path != top && isGenerated(root, path) {
				return fs.SkipDir
			}
			if info, err := root.Stat(path); err == nil && !info.IsDir() && path != filepath.Base(p.cfg.Stack) {
				fmt.Fprintln(hash, path, info.Size(), info.ModTime().UnixNano())
			}
			return nil
		})
	}
	return string(hash.Sum(nil))
}

// withSourceChecksums adds the checksums of the sources of all functions to that of the stack file.
func (p *Project) withSourceChecksums(sum string) string {
	if p.read == nil {
		return sum
	}
	hash := sha256.New()
	for _, e := range p.read.Functions {
		if needsBuild(e) {
			fmt.Fprint(hash, p.functionChecksum(e, p.read.Copy))
		}
	}
	return sum + string(hash.Sum(nil))
}

// watchInterval is how often Watch looks for changes. It reads modification times, which needs no
// library and works on all file systems.
const watchInterval = 300 * time.Millisecond

// truncatedFileDelay is how long Watch waits for the rest of a file that has only lost its last lines.
const truncatedFileDelay = 3 * time.Second

// debouncer tells when files have stopped changing: editors may still be writing.
type debouncer struct {
	sum   string
	since time.Time
}

// isSettled takes the checksum of the files at each watchInterval.
func (d *debouncer) isSettled(sum string, shortened bool) bool {
	if sum != d.sum {
		d.sum, d.since = sum, time.Now()
		return false
	}
	return !shortened || time.Since(d.since) >= truncatedFileDelay
}

// Watch calls Build when sources have changed or a build was deleted, and then reload. It returns when ctx is done.
// If the stack file is invalid, it calls reject instead. It also calls them during a build, for new weir/keys.
func (p *Project) Watch(ctx context.Context, reload func(), reject func(error)) {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	var changes debouncer
	report := func(err error) {
		if err != nil {
			p.printPrefixed("weir up", "the last version stays in use: "+err.Error())
			reject(err)
		} else if ctx.Err() == nil {
			reload()
		}
	}
	p.pruneDependencies()
	prune := time.Tick(pruneInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-prune:
			p.pruneDependencies()
			continue
		case <-ticker.C:
		}
		p.forgetDeletedBuilds(time.Now())
		sum, shortened := p.reader.CurrentChecksum()
		sum = p.withSourceChecksums(sum)
		if changes.isSettled(sum, shortened) && sum != p.sum {
			report(p.build(ctx, func(building *sync.WaitGroup) { p.watchKeys(building, report) }))
		}
	}
}
