package child

import (
	"log/slog"
	"os"
	"strings"
	"testing"
)

func TestUnwritableStateDirectoryIsReportedOnce(t *testing.T) {
	var log strings.Builder
	m := &Machine{cfg: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}, secretsDir: newSecretsDir(os.DevNull)}
	for range 3 {
		if _, err := m.provideSecrets([]string{"key"}, t.TempDir()); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(log.String(), "level=WARN") != 1 {
		t.Errorf("want one warning, got:\n%s", &log)
	}
}

func TestSecretsDirectoryNeedsNoQuotes(t *testing.T) {
	m := &Machine{cfg: Config{Log: slog.New(slog.DiscardHandler)}, secretsDir: newSecretsDir(t.TempDir() + "/my data")}
	if dir, err := m.provideSecrets([]string{"key"}, t.TempDir()); err != nil || strings.Contains(dir, " ") {
		t.Errorf("got %q and %v, want a path without a space", dir, err)
	}
}
