package build

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
)

var (
	// pipComment finds the comments of a requirements file.
	pipComment = regexp.MustCompile(`(?m)(^|[ \t])#.*`)
	// pipInclude finds the name of another file of requirements or constraints.
	pipInclude = regexp.MustCompile(`(?m)^\s*(?:-r|-c|--requirement|--constraint)[ =]*["']?([^\s"']+)`)
	// pipLocalPackage finds a line that names a path, such as ./rates, -e lib/rates, rates.whl or --find-links wheels.
	pipLocalPackage = regexp.MustCompile(`(?m)\bfile:|^\s*(\.|[^-:\s][^:\s]*(/|\.whl|\.zip|\.tar\.gz|\.tgz)|/|(-e|-f|--editable|--find-links)[^:\n]*$)`)
)

// pipSettings are the files beside requirements.txt that pip gets, each with the variable that names it. The image of
// python3-http uses the same.
var pipSettings = []struct{ file, variable string }{{"pip.conf", "PIP_CONFIG_FILE"}, {".netrc", "NETRC"}}

// installPython creates a virtual environment with the packages of all requirements.txt. It also
// provides the program python, which many systems only have as python3.
func (b *builder) installPython(ctx context.Context) error {
	python, err := exec.LookPath("python3")
	if err != nil {
		return notInstalledError("python3")
	}
	venv, err := b.provideVenv(ctx, python)
	if err != nil {
		return err
	}
	b.env["PATH"] = filepath.Join(venv, "bin") + string(filepath.ListSeparator) + cmp.Or(b.env["PATH"], os.Getenv("PATH"))
	b.env["PYTHONUNBUFFERED"] = cmp.Or(b.env["PYTHONUNBUFFERED"], "1") // otherwise print appears late
	return nil
}

// provideVenv returns the directory of the virtual environment. Builds share it, unless it has local packages, which any edit may change.
func (b *builder) provideVenv(ctx context.Context, python string) (string, error) {
	real, err := filepath.EvalSymlinks(python) // such as python3.13: another version needs its own packages
	if err != nil {
		return "", err
	}
	content := []byte(real)
	var withPackages []string
	hasLocalPackages := false
	for _, dir := range b.packageDirs() {
		text, err := readRequirements(filepath.Join(dir, "requirements.txt"), nil)
		if err != nil {
			return "", err
		}
		if len(bytes.TrimSpace(text)) == 0 {
			continue
		}
		withPackages = append(withPackages, dir)
		hasLocalPackages = hasLocalPackages || pipLocalPackage.Match(text)
		content = append(append(content, 0), text...)
		for _, setting := range pipSettings {
			text, _ := os.ReadFile(filepath.Join(dir, setting.file)) // it is optional
			content = append(content, text...)
		}
	}
	create := func(venv string) error { return b.createVenv(ctx, python, venv, withPackages) }
	if hasLocalPackages {
		venv := filepath.Join(b.dir, ".venv")
		return venv, create(venv)
	}
	return b.cachedDependencyDir("python", content, create)
}

// readRequirements returns the text of a requirements file and of those that it includes, without comments. includers are
// the files that have led to it.
func readRequirements(path string, includers []string) ([]byte, error) {
	if slices.Contains(includers, path) {
		return nil, nil // pip reports the cycle
	}
	text, err := readOptionalFile(path)
	if err != nil {
		return nil, err
	}
	text = pipComment.ReplaceAll(text, nil)
	for _, match := range pipInclude.FindAllStringSubmatch(string(text), -1) {
		included, err := readRequirements(filepath.Join(filepath.Dir(path), match[1]), append(includers, path))
		if err != nil {
			return nil, err
		}
		text = slices.Concat(text, []byte("\n"), included)
	}
	return text, nil
}

// createVenv creates a virtual environment with the packages of the requirements.txt in dirs.
func (b *builder) createVenv(ctx context.Context, python, venv string, dirs []string) error {
	if len(dirs) == 0 {
		return b.run(ctx, b.dir, python, "-m", "venv", "--without-pip", venv)
	}
	b.project.printPrefixed(b.name, "installing Python packages")
	if err := b.run(ctx, b.dir, python, "-m", "venv", venv); err != nil {
		return err
	}
	for _, dir := range dirs {
		var env []string
		for _, setting := range pipSettings {
			if path := filepath.Join(dir, setting.file); fileExists(path) {
				env = append(env, setting.variable+"="+path)
			}
		}
		pip := filepath.Join(venv, "bin", "pip")
		if _, err := runWithEnv(ctx, dir, env, pip, "install", "--quiet", "--disable-pip-version-check", "-r", "requirements.txt"); err != nil {
			return err
		}
	}
	return nil
}
