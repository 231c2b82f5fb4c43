package kube

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestGeneratedObjects: kubectl apply accepts what weir generate prints.
//
//test:slow
func TestGeneratedObjects(t *testing.T) {
	c := realCluster(t)
	kubectl := filepath.Join(os.Getenv(kubeBin), "kubectl")
	if _, err := os.Stat(kubectl); err != nil {
		t.Skip(err)
	}
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "images"}}
	if _, err := c.admin.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(kubectl, "--kubeconfig", c.kubeconfig("generate", adminToken, "default"),
		"apply", "--dry-run=server", "--validate=strict", "-f", "../../cmd/weir/testdata/generate/objects.yaml")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
