package chart

import (
	"cmp"
	"os"
	"os/exec"
	"strings"
	"testing"
)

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
