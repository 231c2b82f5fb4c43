package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/weir-run/weir/internal/command/server"
)

// pidFile is in the cache of a stack file, and names the process that has locked it.
const pidFile = "weir.pid"

// lockCacheDir creates and locks the cache of a stack file.
func lockCacheDir(file string) (dir string, unlock func(), err error) {
	dir, err = cacheDir(file)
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

// lockBuildsDir creates and locks the directory for the builds of a stack file. They have the handlers' files, so they are not in the
// cache, which users may delete at any time. dir is "" if there is no other place.
func lockBuildsDir(file, project string) (dir string, unlock func(), err error) {
	parent, err := buildsParent()
	dir = filepath.Join(parent, project)
	if err != nil || os.MkdirAll(dir, 0o700) != nil {
		return "", func() {}, nil
	}
	unlock, err = server.LockDir(dir)
	if errors.Unwrap(err) != nil { // an error of the system
		return "", nil, fmt.Errorf("weir up cannot write to the directory of its builds: %w; make it writable, or set XDG_STATE_HOME", err)
	}
	if err != nil {
		return "", nil, alreadyRunningError(file, "")
	}
	return dir, unlock, nil
}

// buildsParent returns the directory that has one for the builds of each stack file.
func buildsParent() (string, error) {
	state, err := server.StateDir()
	return filepath.Join(state, "builds"), err
}

func unusableCacheError(err error) error {
	return fmt.Errorf("weir up cannot write to its cache, by default in the home directory: %w; set HOME, or on Linux XDG_CACHE_HOME, to a writable directory", err)
}

func alreadyRunningError(file, pidPath string) error {
	text, _ := os.ReadFile(pidPath)
	pid, err := strconv.Atoi(string(text))
	if err != nil { // the other weir has not written it yet, or has another cache
		return fmt.Errorf("weir up is already running for %s: use that one, or stop it first", file)
	}
	return fmt.Errorf("weir up is already running for %s as process %d: use that one, or stop it with kill %d", file, pid, pid)
}
