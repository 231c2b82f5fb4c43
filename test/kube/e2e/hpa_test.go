package e2e

import (
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The commands of examples/hpa work: the HPA scales by queue_ratio, and weir to and from zero.
func TestHPAExample(t *testing.T) {
	c := requireNode(t)
	adapter, err := program("prometheus-adapter")
	if err != nil {
		t.Fatal(err)
	}
	prometheus, err := program("conda/bin/prometheus")
	if err != nil {
		t.Skip("needs Prometheus from conda-forge: run make e2e-deps")
	}
	// The node cannot pull images. These have the programs of this machine.
	n := &node{dir: c.dir}
	if err := errors.Join(
		n.image("registry.k8s.io/prometheus-adapter/prometheus-adapter:v0.12.0", adapter+"=/adapter"),
		n.image("quay.io/prometheus/prometheus:v3.5.0", withLibraries(t, prometheus)...),
		n.image("curlimages/curl:8.11.1", withLibraries(t, "curl")...),
	); err != nil {
		t.Fatal(err)
	}
	const page = "examples/hpa/README.md"
	t.Cleanup(func() {
		if out, err := c.shell(t, "default", "set -e\n"+shellCommands(t, page, "Remove it")); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
	out, err := c.shell(t, "default", "set -e\n"+shellCommands(t, page, "Run it"))
	responses := regexp.MustCompile(`500ms later, from process \d+\n`)
	t.Log(responses.ReplaceAllString(out, ""))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"New size: 3; reason: pods metric queue_ratio above target", `"metricName":"queue_ratio"`, "500ms later"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output does not contain %q", want)
		}
	}
	if strings.Contains(out, "curl: (") || strings.Contains(out, "retry later") {
		t.Error("requests have failed")
	}
}

// withLibraries returns the files for an image of an installed program.
func withLibraries(t *testing.T, name string) []string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%v: run make e2e-deps", err)
	}
	return append([]string{path + "=/bin/" + filepath.Base(name)}, librariesOf(path)...)
}

// librariesOf returns the arguments that add the shared libraries of a file to an image.
func librariesOf(path string) (files []string) {
	libraries, _ := exec.Command("ldd", path).Output() // fails for static programs
	for word := range strings.FieldsSeq(string(libraries)) {
		if strings.HasPrefix(word, "/") {
			files = append(files, word+"="+word)
		}
	}
	return files
}
