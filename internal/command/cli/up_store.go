package cli

import (
	"fmt"
	"path/filepath"

	"github.com/weir-run/weir/internal/command/server"
)

// useProjectStore gives weir up a queue, unless a setting does. Functions are served also if that fails.
func (l *serverLaunch) useProjectStore(file string, functions []string) (unlock func()) {
	unlock = func() {}
	err := l.config.UseDefaultStore(func() (string, error) {
		owner, err := newStoreOwner(file, functions)
		if err != nil {
			return "", err
		}
		state, err := server.StateDir() // not the cache, which users may delete at any time
		if err != nil {
			return "", err
		}
		stores := readProjectStores(filepath.Join(state, "up"))
		dir, release, err := stores.lock(owner)
		if err != nil {
			return "", fmt.Errorf("%s: %w", dir, err)
		}
		unlock = release
		stores.logOthers(l.Log, dir, owner)
		if err := stores.claim(dir, owner); err != nil {
			l.Log.Warn("the store of asynchronous calls cannot record its stack file, so weir may not find it after a link has moved: name it in WEIR_DATA_DIR", "store", dir, "error", err)
		}
		return dir, nil
	})
	if err != nil {
		l.Log.Warn("no directory for asynchronous calls: they are rejected, and all other requests are served; set WEIR_DATA_DIR to a writable directory", "error", err)
	}
	return unlock
}
