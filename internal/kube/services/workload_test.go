package services

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

// TestNamedTargetPort: the first port of a name counts, and none of an init container that ends.
func TestNamedTargetPort(t *testing.T) {
	template := TemplateOf(&corev1.PodTemplateSpec{Spec: podtest.FromYAML(t, `
		containers: [{name: a, ports: [{name: web, containerPort: 1}]}, {name: b, ports: [{name: web, containerPort: 2}]}],
		initContainers: [{name: c, ports: [{name: setup, containerPort: 3}]}, {name: d, restartPolicy: Always, ports: [{name: front, containerPort: 4}]}]`, "").Spec}, &function.Spec{})
	for name, want := range map[string]int{"web": 1, "setup": 0, "front": 4} {
		if got := template.targetPort(pods.ServicePort{Target: intstr.FromString(name)}); got != want {
			t.Errorf("%s: port %d, expected %d", name, got, want)
		}
	}
}

func TestScrapeOfWeirsMetricsDoesNotWake(t *testing.T) {
	read := func(containers string) PodTemplate {
		return TemplateOf(&corev1.PodTemplateSpec{Spec: podtest.FromYAML(t, "containers: ["+containers+"]", "").Spec}, &function.Spec{})
	}
	const app = "{name: nginx, image: nginx, ports: [{containerPort: 8081}]}"
	for _, containers := range []string{app + ", " + podtest.Observer, podtest.Observer + ", " + app} {
		template := read(containers)
		template.Port = 80
		if !template.isProxiedPort(8081) || template.isProxiedPort(9781) {
			t.Errorf("the port of metrics is %d", template.metricsPort)
		}
	}
	if template := read("{name: a, env: [{name: fprocess, value: cat}]}, " + podtest.Observer); template.isProxiedPort(8081) {
		t.Error("a scrape of fwatchdog would wake the function")
	}
}
