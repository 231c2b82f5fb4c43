package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/weir-run/weir/internal/command/server"
)

// pidFile is in the directory for the builds of a stack file, and names the process that has locked it.
const pidFile = "weir.pid"

// lockBuildDir creates and locks the directory for the builds of a stack file.
func lockBuildDir(file string) (dir string, unlock func(), err error) {
	dir, err = buildDir(file)
	if err != nil {
		return "", nil, unusableCacheError(err)
	}
	path := filepath.Join(dir, pidFile)
	release, err := server.LockDir(dir)
	if errors.Unwrap(err) != nil { // an error of the system
		return "", nil, unusableCacheError(err)
	}
	if err != nil {
		return "", nil, alreadyRunningError(file, path)
	}
	_ = os.WriteFile(path, []byte(strconv.Itoa(os.Getpid())), 0o600) // only a message needs it
	return dir, func() {
		_ = os.Remove(path)
		release()
	}, nil
}

func unusableCacheError(err error) error {
	return fmt.Errorf("weir up cannot write to its cache, by default in the home directory: %w; set HOME, or on Linux XDG_CACHE_HOME, to a writable directory", err)
}

func alreadyRunningError(file, pidPath string) error {
	text, _ := os.ReadFile(pidPath)
	pid, err := strconv.Atoi(string(text))
	if err != nil { // the other weir has not written it yet
		return fmt.Errorf("weir up is already running for %s: use that one, or stop it first", file)
	}
	return fmt.Errorf("weir up is already running for %s as process %d: use that one, or stop it with kill %d", file, pid, pid)
}
