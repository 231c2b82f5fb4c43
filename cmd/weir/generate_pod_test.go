package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestGenerateGPUsAndServiceAccount(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		keys string
		code int
		want string
	}{
		{"limits: {nvidia.com/gpu: 1, amd.com/gpu: 2, intel.com/gpu: 3}", 0, `limits: amd.com/gpu: "2" intel.com/gpu: "3" nvidia.com/gpu: "1"`},
		{"limits: {amd.com/gpu: 1}, requests: {amd.com/gpu: 1.0}", 0, `requests: amd.com/gpu: "1"`},
		{"limits: {gpu: 1}", 0, "for a GPU, write nvidia.com/gpu"},
		{"limits: {nvidia.com/gpu: 0.5}", 1, "a whole number"},
		{"limits: {nvidia.com/gpu: all}", 1, "stack.yaml:2: "},
		{"requests: {nvidia.com/gpu: 1}", 1, "the same number in limits"},
		{"annotations: {com.openfaas.serviceaccount: reader}", 0, "serviceAccountName: reader"},
		{"annotations: {com.openfaas.serviceaccount: reader}", 0, "automountServiceAccountToken: true"},
		{"annotations: {com.openfaas.serviceaccount: My Account}", 1, "stack.yaml:2: "},
	} {
		p := newProgram(t)
		p.Write("stack.yaml", "functions:\n  f: {image: f, "+c.keys+"}\n")
		if code, out, log := generate(t, p.Dir); code != c.code || !strings.Contains(strings.Join(strings.Fields(out+log), " "), c.want) {
			t.Errorf("%s: exit code %d, expected %d and %q\n%s%s", c.keys, code, c.code, c.want, out, log)
		}
	}
}

// TestKustomizeAddsVolume runs the example of the docs, for a function that also has a namespace and a secret.
//
//test:slow
func TestKustomizeAddsVolume(t *testing.T) {
	t.Parallel()
	kubectl, err := exec.LookPath(filepath.Join(os.Getenv("WEIR_KUBE_BIN"), "kubectl"))
	if err != nil {
		t.Skip("needs kubectl: make e2e-smoke-deps")
	}
	page, err := os.ReadFile(programtest.File("docs/reference/stack.md"))
	if err != nil {
		t.Fatal(err)
	}
	example := func(heading string) string {
		_, text, _ := strings.Cut(string(page), "### "+heading)
		_, text, _ = strings.Cut(text, "```yaml\n")
		text, _, _ = strings.Cut(text, "```")
		return text
	}
	p := newProgram(t)
	p.Write("stack.yaml", example("Ask for a GPU")+"    secrets: [key]\n")
	p.Write("kustomization.yaml", example("Add a volume"))
	code, objects, log := generate(t, p.Dir, "-n", "team")
	if code != 0 || log != "" {
		t.Fatalf("exit code %d: %s", code, log)
	}
	p.Write("functions.yaml", objects)
	out, err := exec.Command(kubectl, "kustomize", p.Dir).CombinedOutput()
	for _, want := range []string{"claimName: models", "mountPath: /models", "mountPath: /var/openfaas/secrets", "volumeMounts:", `nvidia.com/gpu: "1"`, "serviceAccountName: model-reader"} {
		if err != nil || strings.Count(string(out), want) != 1 {
			t.Fatalf("want %q once: %v\n%s", want, err, out)
		}
	}
}
