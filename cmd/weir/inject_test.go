package main_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const shopManifest = "../../internal/kube/inject/testdata/shop.yaml"

// runInject runs weir inject, with a setting that the server would reject.
func runInject(t *testing.T, stdin io.Reader, args ...string) (exitCode int, stdout, stderr string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out, log bytes.Buffer
	cmd := exec.Command(self, append([]string{"inject"}, args...)...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = []string{weirMark + "=1", "WEIR_PROVIDER=invalid"}, stdin, &out, &log
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), log.String()
}

//test:slow
func TestInject(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ args, stdin, stdout, stderr string }{
		{"FILE --zero-after 2m", "", `weir/zero-after: "2m"`, ""},
		{"--busy-while-connected -f FILE -", "kind: Last", "---\nkind: Last\n", ""},
		{"--image=a/b:c --only shop -- FILE", "", "image: a/b:c\n", ""},
		{"FILE --sidecar-cpu-request=21m --sidecar-cpu-limit=22m", "", "cpu: \"21m\"\n                      memory: 16Mi\n                  limits:\n                      memory: 128Mi\n                      cpu: \"22m\"", ""},
		{"FILE --sidecar-memory-request=21Mi --sidecar-memory-limit=22Mi", "", "memory: \"21Mi\"\n                  limits:\n                      memory: \"22Mi\"", ""},
		{"", "kind: Other", "kind: Other", "warning: nothing was injected"},
		{"--help", "", "at most 16 MiB", ""},
		{"FILE -", "a: b\n c: d\n", "", "stdin: line 2: invalid YAML"},
		{"FILE missing.yaml", "", "", "missing.yaml: no such file"},
		{"FILE --only shop,nobody", "", "", `called "nobody"`},
		{"FILE --image=", "", "", "it is empty"},
		{"FILE --remvoe", "", "", "see weir inject --help"},
	} {
		code, stdout, stderr := runInject(t, strings.NewReader(c.stdin), strings.Fields(strings.ReplaceAll(c.args, "FILE", shopManifest))...)
		stderr, note, _ := strings.Cut(stderr, "note: ")
		if injected := strings.Contains(stdout, "inject.weir/added"); injected != strings.HasSuffix(note, "\"shop\"\n") {
			t.Errorf("%s: the closing line ends with %q", c.args, note)
		}
		if fails := c.stdout == ""; fails != (code != 0) || fails != (stdout == "") || !strings.Contains(stdout, c.stdout) ||
			(c.stderr == "") != (stderr == "") || !strings.Contains(stderr, c.stderr) {
			t.Errorf("%s: exit code %d, stderr %q, want %q and %q in:\n%s", c.args, code, stderr, c.stderr, c.stdout, stdout)
		}
	}
	if code, stdout, stderr := runInject(t, rand.Reader); code != 1 || stdout != "" || !strings.Contains(stderr, "16 MiB") {
		t.Errorf("endless stdin: exit code %d, stderr %q", code, stderr)
	}
}

//test:slow
func TestInjectNamesReplicas(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile(shopManifest)
	if err != nil {
		t.Fatal(err)
	}
	manifest := string(content)
	_, injected, _ := runInject(t, strings.NewReader(manifest))
	if !strings.Contains(injected, "replicas: 2\n") {
		t.Errorf("the field was changed:\n%s", injected)
	}
	for name, c := range map[string]struct {
		input, args string
		named       bool
	}{
		"with the field": {manifest, "", true},
		"second run":     {injected, "", true},
		"zero":           {strings.Replace(manifest, "replicas: 2", "replicas: 0", 1), "", true},
		"without it":     {strings.Replace(manifest, "replicas: 2", "", 1), "", false},
		"from a cluster": {strings.ReplaceAll(manifest, "\nmetadata:\n", "\nmetadata:\n    resourceVersion: '7'\n"), "", false},
		"removal":        {injected, "--remove", false},
	} {
		code, _, stderr := runInject(t, strings.NewReader(c.input), strings.Fields(c.args)...)
		if code != 0 || strings.Contains(stderr, `spec.replicas from "shop"`) != c.named {
			t.Errorf("%s: exit code %d, stderr %q", name, code, stderr)
		}
	}
}

func TestInjectSaysThatItChangesTheStrategy(t *testing.T) {
	t.Parallel()
	const writer = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {}, template: {spec: {
  volumes: [{name: v, persistentVolumeClaim: {claimName: c}}], containers: [{name: db, image: postgres, volumeMounts: [{name: v, mountPath: /data}]}]}}}}`
	_, stdout, stderr := runInject(t, strings.NewReader(writer))
	if !strings.Contains(stdout, "strategy: {type: Recreate}") || !strings.Contains(stderr, `note: the strategy is now Recreate in "db"`) {
		t.Errorf("%s\n%s", stdout, stderr)
	}
}

func TestInjectAsPostRenderer(t *testing.T) {
	t.Parallel()
	helm, err := exec.LookPath(filepath.Join(os.Getenv("WEIR_KUBE_BIN"), "helm"))
	if err != nil {
		t.Skip("helm is neither in WEIR_KUBE_BIN nor in PATH (make e2e-smoke-deps installs it)")
	}
	dir := t.TempDir()
	self, _ := os.Executable()
	manifest, _ := os.ReadFile(shopManifest)
	guide, _ := os.ReadFile("../../docs/reference/kubernetes.md")
	_, plugin, _ := strings.Cut(string(guide), "```yaml\n{apiVersion: v1, type: postrenderer")
	plugin, _, _ = strings.Cut("{apiVersion: v1, type: postrenderer"+plugin, "```")
	files := map[string]string{
		"shop/Chart.yaml":          "{apiVersion: v2, name: shop, version: 1.0.0}",
		"shop/templates/shop.yaml": strings.Replace(string(manifest), "--- # the application", "---", 1),
	}
	if version, _ := exec.Command(helm, "version", "--short").Output(); !bytes.HasPrefix(version, []byte("v3")) {
		files["plugins/weir/plugin.yaml"] = plugin
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(self, filepath.Join(dir, "weir")); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(helm, "template", filepath.Join(dir, "shop"), "--post-renderer", "weir", "--post-renderer-args", "inject", "--post-renderer-args", "--zero-after=3m")
	cmd.Env = []string{weirMark + "=1", "PATH=" + dir, "HOME=" + dir, "HELM_PLUGINS=" + filepath.Join(dir, "plugins")}
	output, err := cmd.CombinedOutput()
	for _, want := range []string{"# Source: shop/templates/shop.yaml", "- observe\n", `weir/zero-after: "3m"`} {
		if err != nil || !strings.Contains(string(output), want) {
			t.Fatalf("%v, want %q in:\n%s", err, want, output)
		}
	}
}
