package child

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

// TestDirectoryWithoutLock: weir may be killed before it has created its lock file. The next start
// removes that directory, but none with somebody's files.
func TestDirectoryWithoutLock(t *testing.T) {
	parent := t.TempDir()
	empty, used := filepath.Join(parent, "weir-local-1"), filepath.Join(parent, "weir-local-2", "notes")
	for _, dir := range []string{empty, used} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	removeStaleDirectories(parent, nil, slog.New(slog.DiscardHandler), nil)
	if _, err := os.Stat(empty); err == nil {
		t.Error("the empty directory is left behind")
	}
	if _, err := os.Stat(used); err != nil {
		t.Error(err)
	}
}
