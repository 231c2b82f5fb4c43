package cli

import (
	"path/filepath"

	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/command/stackstore"
)

// useProjectStore gives weir up a queue, unless a setting does. Functions are served also if that fails.
func (l *serverLaunch) useProjectStore(file string, functions []string) (unlock func()) {
	unlock = func() {}
	err := l.config.UseDefaultStore(func() (string, error) {
		state, err := server.StateDir() // not the cache, which users may delete at any time
		if err != nil {
			return "", err
		}
		dir, release, err := stackstore.Open(filepath.Join(state, "up"), file, functions, l.Log)
		if err != nil {
			return "", err
		}
		unlock = release
		return dir, nil
	})
	if err != nil {
		l.Log.Warn("no directory for asynchronous calls: they are rejected, and all other requests are served; set WEIR_DATA_DIR to a writable directory", "error", err)
	}
	return unlock
}
