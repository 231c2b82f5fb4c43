package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// Argo CD renders the chart without a cluster and applies the result. The password is in the Secret,
// all instances accept it, and no way to apply the chart again changes it.
func TestPasswordSurvivesSync(t *testing.T) {
	c := requireNode(t)
	r := &release{c: c, namespace: c.namespace(t, "gitops")}
	r.saveLogsOnFailure(t)
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	sync := func(only string, command ...string) {
		t.Helper()
		args := append([]string{"template", "weir", root + "/chart", "-n", r.namespace, "--kube-version", "1.35",
			"--set", "resources.requests.cpu=10m,drainInterval=0"}, strings.Fields(only)...)
		if _, err := c.kubectl(c.helm(t, args...), append(command, "-n", r.namespace, "-f", "-")...); err != nil {
			t.Fatal(err)
		}
	}
	stored := func() string {
		password, err := base64.StdEncoding.DecodeString(c.k(t, "-n", r.namespace, "get", "secret", "weir-auth", "-o", "jsonpath={.data.password}"))
		if err != nil {
			t.Fatal(err)
		}
		return string(password)
	}
	sync("", "apply")
	all := r.instances(t, 2)
	first := stored()
	if len(first) < 26 {
		t.Fatalf("the password has %d characters", len(first))
	}
	expectAccepted := func() {
		t.Helper()
		for _, w := range all {
			if a := send(t, http.MethodGet, w.url+"/system/functions", "admin:"+first, nil); a.status != http.StatusOK {
				t.Errorf("%s: %d %s", w.name, a.status, a.body)
			}
		}
	}
	expectAccepted()
	// weir sets the runtime's limit to the chart's 512 MiB, less its margin and what the kernel takes.
	if limit := all[0].metric(t, "go_gc_gomemlimit_bytes"); limit < 448<<20 || limit > 512e6 {
		t.Errorf("the runtime's memory limit is %.0f, want 448 MiB to 512000000", limit)
	}

	for _, command := range []string{"apply", "apply --server-side --force-conflicts --field-manager=argocd-controller"} {
		sync("", strings.Fields(command)...)
		if stored() != first {
			t.Fatalf("kubectl %s has changed the password", command)
		}
	}
	sync("--show-only templates/secret.yaml", "replace")
	eventually(t, "the password is back in the replaced Secret", func() error {
		if got := stored(); got != first {
			return fmt.Errorf("another password of %d characters", len(got))
		}
		return nil
	})
	c.k(t, "-n", r.namespace, "delete", "pod", all[0].name)
	all = r.instances(t, 2)
	expectAccepted()
}

// With a cluster, Helm and Flux generate the password themselves, and weir may read no Secret. With
// uninstall.startFunctions, the functions at zero run after weir is gone.
func TestUninstallStartsFunctions(t *testing.T) {
	c := requireNode(t)
	namespace := c.namespace(t, "uninstall")
	for name, w := range map[string]struct {
		kind, annotations string
		replicas          int
	}{
		"idle":    {"Deployment", `weir/function: "true", weir/min: "2"`, 0},
		"set":     {"StatefulSet", `weir/function: "true"`, 0},
		"running": {"Deployment", `weir/function: "true"`, 3},
		"stopped": {"Deployment", `weir/function: "true", weir/stopped: "true"`, 0},
		"other":   {"Deployment", "", 0},
	} {
		c.apply(t, namespace, fmt.Sprintf(`apiVersion: apps/v1
kind: %s
metadata: {name: %s, annotations: {%s}}
spec:
  replicas: %d
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec: {schedulingGates: [{name: never}], containers: [{name: none, image: none}]}
`, w.kind, name, w.annotations, w.replicas))
	}
	// This admits exactly the chart's resources.
	c.apply(t, namespace, `{apiVersion: v1, kind: LimitRange, metadata: {name: exact}, spec: {limits: [
  {type: Container, min: {cpu: 100m, memory: 64Mi}}, {type: Pod, max: {memory: 512Mi}}]}}`)
	// The pods of weir wait for a neighbor that never comes, so only the Job changes replicas.
	const neighbor = "affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0]"
	c.helm(t, "install", "weir", root+"/chart", "-n", namespace, "--set", "uninstall.startFunctions=true,services.enabled=true",
		"--set", neighbor+".topologyKey=kubernetes.io/hostname,"+neighbor+".labelSelector.matchLabels.app=missing")
	if c.k(t, "-n", namespace, "get", "secret", "weir-auth", "-o", "jsonpath={.data.password}") == "" {
		t.Error("no password after helm install")
	}
	if roles := c.k(t, "-n", namespace, "get", "roles", "-o", "jsonpath={..resources}"); strings.Contains(roles, "secrets") {
		t.Errorf("weir has permissions for %s", roles)
	}
	c.helm(t, "uninstall", "weir", "-n", namespace, "--wait", "--timeout", waitTimeout.String())
	got := c.k(t, "-n", namespace, "get", "deployments,statefulsets", "-o", "jsonpath={range .items[*]}{.metadata.name}={.spec.replicas} {end}")
	if want := "idle=2 other=0 running=3 stopped=0 set=1 "; got != want {
		t.Errorf("replicas: %q, want %q", got, want)
	}
}
