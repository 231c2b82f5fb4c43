package local

import (
	"log/slog"
	"os"
	"strings"
	"testing"
)

func TestUnwritableStateDirectoryIsReportedOnce(t *testing.T) {
	var log strings.Builder
	p := &Provider{cfg: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}, secretsDir: newSecretsDir(os.DevNull)}
	for range 3 {
		if _, err := p.provideSecrets([]string{"key"}, t.TempDir()); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(log.String(), "level=WARN") != 1 {
		t.Errorf("want one warning, got:\n%s", &log)
	}
}
