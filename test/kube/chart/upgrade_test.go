package chart

import (
	"cmp"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// withDefaults returns a copy of the chart with another values.yaml, which is what helm upgrade
// --reuse-values renders.
func withDefaults(t *testing.T, values string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(chartDir)); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "values.yaml"), values)
	return dir
}

// reusing is withDefaults for the release in a directory of testdata.
func reusing(t *testing.T, release string) (dir string) {
	t.Helper()
	return withDefaults(t, read(t, filepath.Join(release, "values.yaml")))
}

func releases(t *testing.T) (dirs []string) {
	t.Helper()
	files, err := filepath.Glob("testdata/*/values.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d releases, %v", len(files), err)
	}
	for _, file := range files {
		dirs = append(dirs, filepath.Dir(file))
	}
	return dirs
}

// helm is tryHelm for a command that must succeed.
func helm(t *testing.T, args ...string) string {
	t.Helper()
	out, err := tryHelm(t, args...)
	if err != nil {
		t.Fatalf("helm %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// tryHelm runs helm, or skips the test if there is none. TEST_HELM can name another version.
func tryHelm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	program, err := exec.LookPath(cmp.Or(os.Getenv("TEST_HELM"), "../../../bin/kube/helm"))
	if err != nil {
		if program, err = exec.LookPath("helm"); err != nil {
			t.Skip("no helm in bin/kube or PATH: make e2e-smoke-deps installs one")
		}
	}
	home := t.TempDir()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// render returns the objects of a chart. values are arguments of --set.
func render(t *testing.T, dir string, values ...string) string {
	t.Helper()
	args := []string{"template", "weir", dir, "--kube-version", "1.35", "--set", "auth.password=not-random"}
	for _, v := range values {
		args = append(args, "--set", v)
	}
	return helm(t, args...)
}

func expectSame(t *testing.T, got, want string) {
	t.Helper()
	gotLines, wantLines := strings.Split(got+"\n(end)", "\n"), strings.Split(want+"\n(end)", "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		if gotLines[i] != wantLines[i] {
			t.Fatalf("line %d is %q, want %q", i+1, gotLines[i], wantLines[i])
		}
	}
}

// With the values of an earlier release the chart creates the same objects as with its own, also
// if the user turns any switch on or off.
//
//test:slow
func TestReusedValuesRenderLikeNewOnes(t *testing.T) {
	cases := map[string][]string{
		"defaults":     nil,
		"NATS":         {"store.nats.url=nats://nats:4222,store.nats.secret=nats,store.nats.keys.password=password", "store.nats.replicas=1"}, // the earlier default
		"namespaces":   {"namespaces={a,b},hosts={example.com},services.enabled=true,podMonitor.enabled=true"},
		"empty values": {"drainInterval=0,shutdownTimeout=0,store.storageClass=,dashboard.enabled=false"},
		"removed":      {"resources.limits=null,resources.requests.cpu=null,topologySpread=null,networkPolicy.enabled=null"},
	}
	for path, value := range defaults(t, chartDir) {
		if on, ok := value.(bool); ok {
			cases["all on"] = append(cases["all on"], path+"=true")
			cases["all off"] = append(cases["all off"], path+"=false")
			if !on {
				cases[path] = []string{path + "=true"}
			}
		}
	}
	for _, name := range []string{"all on", "store.embedded"} {
		cases[name] = append(cases[name], "store.sync=interval") // the earlier default, which Helm passes on like a choice
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			want := render(t, chartDir, cases[name]...)
			for _, release := range releases(t) {
				t.Run(filepath.Base(release), func(t *testing.T) {
					expectSame(t, render(t, reusing(t, release), cases[name]...), want)
				})
			}
		})
	}
}

// A future value needs nothing but its line in added-values.yaml, and what the user sets wins even
// if it is empty.
func TestAddedValueGetsItsDefault(t *testing.T) {
	dir := withDefaults(t, read(t, chartDir+"/values.yaml"))
	if err := os.Remove(dir + "/values.schema.json"); err != nil {
		t.Fatal(err)
	}
	write(t, dir+"/added-values.yaml", read(t, dir+"/added-values.yaml")+`
store.new.flag: true
store.new.number: 3
store.new.text: "x"
store.new.list: ["x"]
store.new.labels: {"a":"1","b":"2"}
`)
	write(t, dir+"/templates/new.yaml", `{{- include "weir.completeValues" . -}}
new: {{ toJson .Values.store.new }}`)
	for set, want := range map[string]string{
		`{}`: `{"flag":true,"labels":{"a":"1","b":"2"},"list":["x"],"number":3,"text":"x"}`,
		`{"flag":false,"labels":{"a":"1"},"list":[],"number":0,"text":""}`: `{"flag":false,"labels":{"a":"1"},"list":[],"number":0,"text":""}`,
		`{"flag":null,"labels":{"a":null}}`:                                `{"flag":true,"labels":{},"list":["x"],"number":3,"text":"x"}`,
	} {
		got := helm(t, "template", "weir", dir, "--kube-version", "1.35", "-s", "templates/new.yaml", "--set-json", "store.new="+set)
		if !strings.Contains(got, "new: "+want) {
			t.Errorf("store.new=%s: %s, want %s", set, got, want)
		}
	}
}

// What a user has removed with null does not come back.
func TestRemovedValuesStayRemoved(t *testing.T) {
	const features = "podMonitor.enabled=true,grafanaDashboards.enabled=true"
	all := render(t, chartDir, features)
	for value, text := range map[string]string{
		"resources":                                  "cpu: 100m",
		"resources.limits.memory":                    "memory: 512Mi",
		"topologySpread":                             "podAntiAffinity",
		"dashboard.enabled":                          "WEIR_DASHBOARD_LISTEN",
		"podMonitor.interval":                        "interval: 30s",
		"grafanaDashboards.labels":                   "grafana_dashboard:",
		"grafanaDashboards.labels.grafana_dashboard": "grafana_dashboard:",
	} {
		if !strings.Contains(all, text) || strings.Contains(render(t, chartDir, features, value+"=null"), text) {
			t.Errorf("%s=null does not remove %q", value, text)
		}
	}
}

// In the upgrade after a null, the default is gone, and Helm passes the null to the templates.
// Kubernetes would read it as a quantity of 0.
func TestReusedNullIsNotRendered(t *testing.T) {
	values := strings.Replace(read(t, chartDir+"/values.yaml"), "{cpu: 100m, ", "{cpu: null, ", 1)
	expectSame(t, render(t, withDefaults(t, values)), render(t, chartDir, "resources.requests.cpu=null"))
}

// The default image of the first release is not the project's. It is replaced, unless the values
// show that the user has built an image of that name.
func TestFirstDefaultImageIsReplaced(t *testing.T) {
	first := reusing(t, firstRelease)
	for _, c := range []struct{ dir, values, want string }{
		{first, "replicas=1", "ghcr.io/weir-run/weir:"},
		{first, "image.repository=registry.example/weir", "registry.example/weir:"},
		{first, "image.tag=latest", "weir/weir:latest"},
		{first, "image.pullPolicy=Never", "weir/weir:"},
		{chartDir, "image.repository=weir/weir", "weir/weir:"},
	} {
		// One for weir, and one for the Job that runs after an uninstallation.
		if n := strings.Count(render(t, c.dir, c.values, "services.enabled=true"), `image: "`+c.want); n != 2 {
			t.Errorf("%s: %d images %s, want 2", c.values, n, c.want)
		}
	}
}
