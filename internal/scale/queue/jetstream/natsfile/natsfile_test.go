package natsfile

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The tests of package jetstream read and damage the files of a real server.

func TestServerVersionIsKnown(t *testing.T) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{with .Replace}}{{.}}{{else}}{{.Version}}{{end}}", "github.com/nats-io/nats-server/v2").Output()
	if err != nil {
		t.Fatal(err)
	}
	if version := strings.TrimSpace(string(out)); !slices.Contains(KnownVersions, version) {
		t.Errorf("go.mod has nats-server %s, whose private files may differ from those of %v; see the comment of KnownVersions", version, KnownVersions)
	}
}
