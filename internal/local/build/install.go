package build

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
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
func (b *builder) hasTemplateFile(name string) bool {
	_, err := os.Stat(filepath.Join(b.dir, name))
	return err == nil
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
	path, err := exec.LookPath(program)
	if err != nil {
		return "", notInstalledError(program)
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	// pip would skip the packages that it finds in PYTHONPATH, but handlers do not get this variable.
	cmd.Env = append(cmd.Environ(), "PYTHONPATH=")
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", filepath.Base(program), args[0], err, bytes.TrimSpace(output))
	}
	return string(output), nil
}

// completeMarkerFile is a file that exists in the directory of a build or of dependencies once that is complete.
const completeMarkerFile = ".complete"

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

// installPython creates a virtual environment with the packages of all requirements.txt. It also
// provides the program python, which many systems only have as python3.
func (b *builder) installPython(ctx context.Context) error {
	python, err := exec.LookPath("python3")
	if err != nil {
		return notInstalledError("python3")
	}
	real, err := filepath.EvalSymlinks(python) // such as python3.13: another version needs its own packages
	if err != nil {
		return err
	}
	content := []byte(real)
	var withPackages []string
	for _, dir := range []string{b.dir, filepath.Join(b.dir, b.handler)} {
		text, err := os.ReadFile(filepath.Join(dir, "requirements.txt"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if len(bytes.TrimSpace(text)) > 0 {
			withPackages = append(withPackages, dir)
			content = append(append(content, 0), text...)
		}
	}
	venv, err := b.cachedDependencyDir("python", content, func(venv string) error {
		if len(withPackages) == 0 {
			return b.run(ctx, b.dir, python, "-m", "venv", "--without-pip", venv)
		}
		b.project.printPrefixed(b.name, "installing Python packages")
		if err := b.run(ctx, b.dir, python, "-m", "venv", venv); err != nil {
			return err
		}
		for _, dir := range withPackages {
			if err := b.run(ctx, dir, filepath.Join(venv, "bin", "pip"), "install", "--quiet", "--disable-pip-version-check", "-r", "requirements.txt"); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	b.env["PATH"] = filepath.Join(venv, "bin") + string(filepath.ListSeparator) + cmp.Or(b.env["PATH"], os.Getenv("PATH"))
	b.env["PYTHONUNBUFFERED"] = cmp.Or(b.env["PYTHONUNBUFFERED"], "1") // otherwise print appears late
	return nil
}

// npmFiles determine what npm installs.
var npmFiles = []string{"package.json", "package-lock.json", "npm-shrinkwrap.json", ".npmrc"}

// installNode installs the packages of the template and of the handler.
func (b *builder) installNode(ctx context.Context) error {
	for _, dir := range []string{b.dir, filepath.Join(b.dir, b.handler)} {
		if err := b.installPackages(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

func (b *builder) installPackages(ctx context.Context, dir string) error {
	files := map[string][]byte{}
	var content []byte
	for _, name := range npmFiles {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		files[name] = text
		content = append(append(content, text...), 0)
	}
	var manifest struct{ Dependencies map[string]string }
	if text := files["package.json"]; text != nil {
		if err := json.Unmarshal(text, &manifest); err != nil {
			return fmt.Errorf("package.json: %w", err)
		}
	}
	modules := filepath.Join(dir, "node_modules")
	if _, err := os.Lstat(modules); err == nil || len(manifest.Dependencies) == 0 {
		return nil // the handler has the same directory as the template, or needs no packages
	}
	packages, err := b.cachedDependencyDir("node", content, func(packages string) error {
		b.project.printPrefixed(b.name, "installing Node packages")
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(packages, name), text, 0o600); err != nil {
				return err
			}
		}
		return b.run(ctx, packages, "npm", "install", "--omit=dev", "--no-audit", "--no-fund", "--loglevel=error")
	})
	if err != nil {
		return err
	}
	return os.Symlink(filepath.Join(packages, "node_modules"), modules)
}
