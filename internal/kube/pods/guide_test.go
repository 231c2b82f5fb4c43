package pods_test

import (
	"os"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/kube/pods"
)

func TestManifestOfThePodGuideCausesNoWarning(t *testing.T) {
	page, err := os.ReadFile("../../../docs/start/pod.md")
	if err != nil {
		t.Fatal(err)
	}
	_, manifest, _ := strings.Cut(string(page), "```yaml\n")
	manifest, _, _ = strings.Cut(manifest, "---\n")
	var deployment appsv1.Deployment
	if err := yaml.UnmarshalStrict([]byte(manifest), &deployment); err != nil {
		t.Fatal(err)
	}
	template := &deployment.Spec.Template
	if len(template.Spec.Containers) != 1 {
		t.Fatalf("the page has no pod with one container:\n%s", manifest)
	}
	if warnings := pods.ProbeWarning(template) + pods.GracePeriodWarning(template) + pods.PreStopWarning(template); warnings != "" {
		t.Error(warnings)
	}
}
