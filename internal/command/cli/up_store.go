package cli

import (
	"fmt"
	"path/filepath"

	"github.com/weir-run/weir/internal/command/server"
)

// useProjectStore gives weir up a queue, unless a setting does. Functions are served also if that fails.
func (l *serverLaunch) useProjectStore(file string) (unlock func()) {
	unlock = func() {}
	err := l.config.UseDefaultStore(func() (string, error) {
		dir, err := projectStoreDir(file)
		if err != nil {
			return "", err
		}
		release, err := server.LockDir(dir)
		if err != nil {
			return "", fmt.Errorf("%s: %w", dir, err)
		}
		unlock = release
		return dir, nil
	})
	if err != nil {
		l.Log.Warn("no directory for asynchronous calls: they are rejected, and all other requests are served; set WEIR_DATA_DIR to a writable directory", "error", err)
	}
	return unlock
}

// projectStoreDir returns the directory for the asynchronous calls of a stack file. It is not in the cache, which users
// may delete at any time. A symbolic link to the project leads to the same calls.
func projectStoreDir(file string) (string, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	project, err := filepath.EvalSymlinks(filepath.Dir(path))
	if err != nil {
		return "", err
	}
	state, err := server.StateDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(state, "up", projectName(filepath.Join(project, filepath.Base(path)))), nil
}
