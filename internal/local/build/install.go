package build

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/local/builddir"
)

// installAndCompile installs the dependencies of the template and of the handler, and compiles Go code.
func (b *builder) installAndCompile(ctx context.Context) error {
	fprocess := cmp.Or(b.env["fprocess"], b.env["function_process"])
	program, _, _ := strings.Cut(strings.TrimSpace(fprocess), " ")
	switch {
	case strings.HasPrefix(program, "python") || b.hasTemplateFile("requirements.txt"):
		if err := b.installPython(ctx); err != nil {
			return err
		}
	case b.hasTemplateFile("package.json") || program == "node":
		if err := b.installNode(ctx); err != nil {
			return err
		}
	case b.hasTemplateFile("go.mod"):
		if program == "" || !filepath.IsLocal(program) {
			return fmt.Errorf("fprocess %q: expected the program that go build creates, such as ./handler; templates that contain the watchdog itself do not work here", fprocess)
		}
		return b.buildGo(ctx, program)
	}
	return b.checkProgram(program)
}

// hasTemplateFile reports whether the template has a file with this name.
func (b *builder) hasTemplateFile(name string) bool { return fileExists(filepath.Join(b.dir, name)) }

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// readOptionalFile returns nil for a missing file.
func readOptionalFile(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// packageDirs returns the directories that can have a list of packages: those of the template and of the handler.
func (b *builder) packageDirs() []string {
	return slices.Compact([]string{b.dir, filepath.Join(b.dir, b.handler)})
}

// checkProgram returns an error if the program of fprocess is not installed.
func (b *builder) checkProgram(program string) error {
	if program == "" || strings.Contains(program, "/") {
		return nil
	}
	for _, dir := range filepath.SplitList(cmp.Or(b.env["PATH"], os.Getenv("PATH"))) {
		if _, err := exec.LookPath(filepath.Join(dir, program)); err == nil {
			return nil
		}
	}
	return notInstalledError(program)
}

func notInstalledError(program string) error {
	return fmt.Errorf("%s is not installed or not in PATH: install it, then save a file of the function", program)
}

// run runs a program in dir. The error contains its output.
func (b *builder) run(ctx context.Context, dir, program string, args ...string) error {
	_, err := b.runForOutput(ctx, dir, program, args...)
	return err
}

// runForOutput is like run, but also returns the output of a program that succeeds.
func (b *builder) runForOutput(ctx context.Context, dir, program string, args ...string) (combinedOutput string, _ error) {
	return runWithEnv(ctx, dir, nil, program, args...)
}

// runWithEnv is like runForOutput, with further variables.
func runWithEnv(ctx context.Context, dir string, env []string, program string, args ...string) (combinedOutput string, _ error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return "", notInstalledError(program)
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	// pip would skip the packages that it finds in PYTHONPATH, but handlers do not get this variable.
	cmd.Env = append(cmd.Environ(), "PYTHONPATH=")
	cmd.Env = append(cmd.Env, env...)
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", filepath.Base(program), args[0], err, bytes.TrimSpace(output))
	}
	return string(output), nil
}

// completeMarkerFile is a file that exists in the directory of a build or of dependencies once that is complete.
const completeMarkerFile = builddir.MarkerFile

// cachedDependencyDir returns a directory for dependencies that depends on the content of the given files.
// Builds with the same content share it. install fills it the first time.
func (b *builder) cachedDependencyDir(kind string, content []byte, install func(dir string) error) (cacheDir string, _ error) {
	dir := filepath.Join(b.project.cfg.Dir, b.name, fmt.Sprintf("%s-%.8x", kind, sha256.Sum256(content)))
	b.dependencies = append(b.dependencies, dir)
	if _, err := os.Stat(filepath.Join(dir, completeMarkerFile)); err == nil {
		markUsed(dir)
		return dir, nil
	}
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return "", err
	}
	if err := install(dir); err != nil {
		return "", err
	}
	// Dependencies outlast a power cut, after which the marker must not be there without them.
	if err := syncFileSystem(dir); err != nil {
		return "", err
	}
	return dir, os.WriteFile(filepath.Join(dir, completeMarkerFile), nil, 0o600)
}
