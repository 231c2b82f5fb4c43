package cli

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"github.com/weir-run/weir/internal/command/server"
)

// maxRunsPerDir limits how often the same command can be served from one directory at the same time.
const maxRunsPerDir = 100

// choosePasswordFileAndStoreDir adds the password file and the directory for asynchronous calls to the settings, unless the user has
// set them.
func (r *runSession) choosePasswordFileAndStoreDir(f runFlags) (err error) {
	r.passwordFile = os.Getenv("WEIR_BASIC_AUTH_PASSWORD_FILE")
	if r.passwordFile == "" && os.Getenv("WEIR_BASIC_AUTH_PASSWORD") == "" {
		// This is the password file of weir up, so that the user has one password for all dashboards.
		r.passwordFile, _, err = server.StoredPassword(os.Getenv("WEIR_DATA_DIR"))
		if err != nil {
			return fmt.Errorf("store a password for the dashboard: %w; set WEIR_DATA_DIR to a writable directory", err)
		}
		r.settings["WEIR_BASIC_AUTH_PASSWORD_FILE"] = r.passwordFile
	}
	if os.Getenv("WEIR_DATA_DIR") != "" || os.Getenv("WEIR_NATS_URL") != "" {
		return nil
	}
	// A stored call must never reach another program. Only with --name does the user say that
	// another command is the same function.
	identity := []string{r.function.Directory}
	if f.name == "" {
		identity = append(identity, r.function.Command...)
	}
	var dir string
	dir, r.unlock, err = lockRunDir(fmt.Sprintf("%s-%.6x", r.function.Name, sha256.Sum256(fmt.Appendf(nil, "%q", identity))))
	if err != nil {
		return fmt.Errorf("directory for asynchronous calls: %w; set WEIR_DATA_DIR to a writable directory", err)
	}
	r.settings["WEIR_DATA_DIR"] = filepath.Join(dir, "data")
	return nil
}

// lockRunDir locks a directory with this name among the user's. If another weir run has it, a number is added.
func lockRunDir(name string) (dir string, unlock func(), err error) {
	state, err := server.StateDir()
	if err != nil {
		return "", nil, err
	}
	first := filepath.Join(state, "run", name)
	if err := os.MkdirAll(first, 0o700); err != nil {
		return "", nil, err
	}
	dir = first
	for n := 2; ; n++ {
		unlock, err = server.LockDir(dir)
		if err == nil || n > maxRunsPerDir {
			return dir, unlock, err
		}
		dir = fmt.Sprintf("%s-%d", first, n)
	}
}
