package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The manifests of docs/guides/migrating.md work: each function starts with its first request, and is
// scaled to zero again. Stack files of faas-cli are converted with weir generate.
func TestMigrating(t *testing.T) {
	r := sharedRelease(t)
	functions := []struct {
		file, name, image string
		host              string // instead of /function/NAME; %s is the namespace
	}{
		{file: "watchdog.yaml", name: "resize", image: "echo"},
		{file: "openfaas-ce-stack.yaml", name: "banner", image: "echo"},
		{file: "openfaas-pro-stack.yaml", name: "invoice", image: "echo"},
		{file: "slimfaas.yaml", name: "orders", image: "echo-plain"},
		{file: "keda.yaml", name: "catalog", image: "echo-plain", host: "catalog.%s"},
		{file: "knative.yaml", name: "greeter", image: "echo-plain", host: "greeter.%s.svc.cluster.local"},
	}
	dir := t.TempDir()
	if err := build(dir, "weir", "./cmd/weir"); err != nil {
		t.Fatal(err)
	}
	image := regexp.MustCompile(`\bimage: \S+`)
	for _, f := range functions {
		path := filepath.Join("testdata/migrating", f.file)
		text, err := os.ReadFile(path)
		if strings.HasSuffix(path, "-stack.yaml") {
			text, err = exec.Command(filepath.Join(dir, "weir"), "generate", "-f", path).Output()
		}
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		manifest := image.ReplaceAllString(string(text), "image: "+r.c.images+f.image+":"+imageTag)
		r.manifest(t, strings.ReplaceAll(manifest, "imagePullPolicy: Always", "imagePullPolicy: IfNotPresent"))
		r.waitForFunction(t, f.name)
		if faults := r.explain(t, f.name).Faults; len(faults) > 0 {
			t.Errorf("%s has invalid settings: %+v", path, faults)
		}
		// weir's own key has precedence over those of the other systems.
		r.c.k(t, "-n", r.namespace, "annotate", "--overwrite", "deployment", f.name, "weir/zero-after=2s")
	}
	for _, f := range functions {
		(&function{r: r, name: f.name}).waitUntilZero(t)
	}
	weir := r.instances(t, 2)[0]
	for _, f := range functions {
		req, err := http.NewRequest(http.MethodGet, weir.url+"/function/"+f.name, nil)
		if err != nil {
			t.Fatal(err)
		}
		if f.host != "" {
			req.URL.Path, req.Host = "/", fmt.Sprintf(f.host, r.namespace)
		}
		resp, err := onceClient.Do(req)
		if err != nil {
			t.Fatalf("%s: %v", f.name, err)
		}
		resp.Body.Close()
		if pod := resp.Header.Get("X-Pod"); resp.StatusCode != http.StatusOK || !strings.HasPrefix(pod, f.name+"-") {
			t.Errorf("%s: %s by pod %q", f.name, resp.Status, pod)
		}
	}
	for _, f := range functions {
		(&function{r: r, name: f.name}).waitUntilZero(t)
	}
}
