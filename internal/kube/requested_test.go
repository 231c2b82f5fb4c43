package kube

import (
	"maps"
	"reflect"
	"strconv"
	"testing"

	openfaas "github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
)

// faas-cli diff compares the texts of a stack file with those in the list of functions.
//
//test:slow
func TestFunctionIsListedAsRequested(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	_, err := p.admin.CoreV1().Secrets(p.namespace).Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "registry"}, Type: corev1.SecretTypeDockerConfigJson, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte("{}")},
	}, metav1.CreateOptions{})
	must(t, err)
	must(t, l.Deploy(ctx, p.request("f"), false))
	eventually(t, "the function", func() bool { return l.fleet.Get(p.ref("f")) != nil })
	info := func() function.OpenFaaSInfo { return l.function(t, p.ref("f")).Info }
	if got := info(); len(got.Labels)+len(got.Annotations)+len(got.EnvVars) > 0 {
		t.Errorf("more than was requested: %+v", got)
	}
	for i := range 3 {
		want := function.OpenFaaSInfo{
			Image: "example.test/f:" + strconv.Itoa(i), EnvProcess: "cat", Secrets: []string{"registry"}, Constraints: []string{"disk=ssd"}, ReadOnly: true,
			EnvVars: map[string]string{"fprocess": "cat", "OPENFAAS_NAME": "g", "WATCHDOG_DISK_SIZE": "1Gi", "EMPTY": ""},
			Labels:  map[string]string{"team": "x", "faas_function": "f"}, Annotations: map[string]string{"topic": "t"},
			Limits: &function.Resources{CPU: "0.5", Memory: "1024Mi"}, Requests: &function.Resources{CPU: "0.0001", Memory: "0.5Gi"},
		}
		must(t, l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) {
			d.Image, d.Secrets, d.Constraints, d.ReadOnlyRootFilesystem = want.Image, want.Secrets, want.Constraints, true
			d.EnvVars, d.Labels, d.Annotations = maps.Clone(want.EnvVars), &want.Labels, &want.Annotations
			d.Limits = &openfaas.FunctionResources{CPU: want.Limits.CPU, Memory: want.Limits.Memory}
			d.Requests = &openfaas.FunctionResources{CPU: want.Requests.CPU, Memory: want.Requests.Memory}
		}), true))
		if got := info(); !reflect.DeepEqual(got, want) { // at once
			t.Fatalf("got %+v, %+v, %+v\nwant %+v", got, got.Limits, got.Requests, want)
		}
	}
	p.edit(t, "f", "kubectl-set", `"resources":{"limits":{"cpu":"0.7"}}`)
	eventually(t, "a real difference", func() bool { return *info().Limits == function.Resources{CPU: "700m", Memory: "1024Mi"} })
}

//test:slow
func TestDeployProbeAnnotations(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	expect := func(annotations map[string]string, update bool, path string, live, ready [5]int32) {
		t.Helper()
		must(t, l.Deploy(t.Context(), p.request("f", func(d *openfaas.FunctionDeployment) { d.Annotations = &annotations }), update))
		c := p.live(t, "f").Spec.Template.Spec.Containers[0]
		for probe, want := range map[*corev1.Probe][5]int32{c.LivenessProbe: live, c.ReadinessProbe: ready} {
			got := [5]int32{probe.InitialDelaySeconds, probe.PeriodSeconds, probe.TimeoutSeconds, probe.SuccessThreshold, probe.FailureThreshold}
			if got != want || probe.HTTPGet.Path != path {
				t.Errorf("%s %v, expected %s %v", probe.HTTPGet.Path, got, path, want)
			}
		}
	}
	const health, ready = "com.openfaas.health.http.", "com.openfaas.ready.http."
	expect(map[string]string{
		health + "path": "/healthz", health + "initialDelaySeconds": "120", health + "periodSeconds": "11", health + "timeoutSeconds": "12", health + "failureThreshold": "13",
		ready + "initialDelaySeconds": "21", ready + "periodSeconds": "22", ready + "timeoutSeconds": "23", ready + "successThreshold": "24", ready + "failureThreshold": "25",
	}, false, "/healthz", [5]int32{120, 11, 12, 1, 13}, [5]int32{21, 22, 23, 24, 25})
	expect(map[string]string{health + "initialDelay": "2m", health + "periodSeconds": "5s"}, true, "/_/health", [5]int32{120, 5, 5, 1, 3}, [5]int32{0, 2, 5, 1, 1})
	expect(nil, true, "/_/health", [5]int32{0, 10, 5, 1, 3}, [5]int32{0, 2, 5, 1, 1})
}
