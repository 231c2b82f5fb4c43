package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/local/build"
)

// executableDirs returns the directory of weir's executable, and that of the symbolic link through which
// it was started.
func executableDirs() []string {
	executable, _ := os.Executable() // on macOS it may be the link
	called, _ := exec.LookPath(os.Args[0])
	target, _ := filepath.EvalSymlinks(executable)
	var dirs []string
	for _, path := range []string{executable, target, called} {
		if dir, err := filepath.Abs(filepath.Dir(path)); path != "" && err == nil && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// findFwatchdog returns the path of fwatchdog: from the setting if there is one, else beside weir, else
// in PATH.
func findFwatchdog(setting, version, commit string) (executable string, _ error) {
	if setting != "" {
		path, err := exec.LookPath(setting)
		if err != nil {
			return "", fmt.Errorf("WEIR_FWATCHDOG: %w", err)
		}
		return path, nil
	}
	dirs := executableDirs()
	for _, dir := range dirs {
		if path, err := exec.LookPath(filepath.Join(dir, "fwatchdog")); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath("fwatchdog")
	if err != nil {
		return "", fmt.Errorf("fwatchdog not found in %s: weir needs it to run functions; install it with `%s` (in a checkout: make build), or set WEIR_FWATCHDOG to its path",
			strings.Join(append(dirs, "PATH"), " or in "), buildinfo.InstallCommand(version, commit))
	}
	return path, nil
}

// weirModuleSource returns where the source of this program is: in the checkout that it runs from, which is
// its directory or the one above, or else in its version of the module.
func weirModuleSource(version, commit string) build.WeirModuleSource {
	source := build.WeirModuleSource{Version: buildinfo.ModuleVersionQuery(version, commit)}
	for _, dir := range executableDirs() {
		for _, dir := range []string{dir, filepath.Dir(dir)} {
			if text, _ := os.ReadFile(filepath.Join(dir, "go.mod")); bytes.HasPrefix(text, []byte("module "+buildinfo.Module+"\n")) {
				source.Checkout = dir
				return source
			}
		}
	}
	return source
}
