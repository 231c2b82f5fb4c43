package server

import (
	"context"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// UseDefaultStore makes weir store asynchronous calls in a directory, unless a setting names a store. Unlike
// WEIR_DATA_DIR, it moves no other file, such as the password. lock is called only if the directory is needed, and
// returns it locked. After an error, weir has no queue.
func (s *Config) UseDefaultStore(lock func() (dir string, err error)) error {
	if s.hasStore() {
		return nil
	}
	dir, err := lock()
	if err == nil {
		s.defaultStore = dir
	}
	return err
}

// logUnfinishedCalls names the unfinished calls in the default store. The user has not chosen it, and may not expect them.
func (w *Server) logUnfinishedCalls(ctx context.Context, store storage.Store) {
	backlogs, _ := store.Backlogs(ctx) // the queue reports a store that fails
	for lane, backlog := range backlogs {
		if ref, ok := storage.RefOf(lane); ok {
			w.log.Info("asynchronous calls of an earlier run continue; to stop them, run weir calls cancel --all NAME",
				"function", ref.Name, "calls", backlog.Items, "store", w.config.defaultStore)
		}
	}
}
