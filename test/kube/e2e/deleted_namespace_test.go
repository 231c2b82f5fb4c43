package e2e

import (
	"strings"
	"testing"
)

// A deleted namespace keeps weir neither from starting nor from being uninstalled.
func TestDeletedNamespace(t *testing.T) {
	c := requireNode(t)
	r, deleted := &release{c: c, namespace: c.namespace(t, "e2e-stays")}, c.namespace(t, "e2e-deleted")
	r.saveLogsOnFailure(t)
	r.helm(t, "install", "services.enabled=true", "uninstall.startFunctions=true", "namespaces={"+r.namespace+","+deleted+"}")
	called, idle := r.deploy(t, behindService("called")), r.deploy(t, scaleToZero("idle", nil))
	c.k(t, "delete", "namespace", deleted)
	c.k(t, "-n", r.namespace, "delete", "pods", "-l", "app.kubernetes.io/name=weir")
	r.instances(t, 2)
	eventually(t, "a start through the Service", func() error { return expectHello(r.service(t, called.name) + "/") })

	idle.waitUntilZero(t)
	c.helm(t, "uninstall", "weir", "-n", r.namespace, "--timeout", waitTimeout.String())
	if n, err := idle.replicas(); n != 1 || err != nil {
		t.Errorf("%d replicas, %v; want 1", n, err)
	}
	if left := c.k(t, "-n", r.namespace, "get", "endpointslices", "-l", "endpointslice.kubernetes.io/managed-by=weir", "-o", "name"); left != "" {
		t.Errorf("not deleted: %s", left)
	}
	if strings.Contains(c.k(t, "get", "clusterroles,clusterrolebindings", "-o", "name"), r.namespace) {
		t.Error("a ClusterRole or ClusterRoleBinding was not deleted")
	}
}
