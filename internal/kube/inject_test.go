package kube

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/kube/inject"
)

// restrictedShop passes Pod Security restricted. It is paused, and so has no pods that would change its status.
const restrictedShop = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  paused: true
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 4
      containers:
      - name: app
        image: shop
        args: ["yes", "0644", "a\nb"]
        resources: {limits: {cpu: 1, memory: 1Gi}}
        securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
`

func injectInto(t *testing.T, manifest string, remove bool) string {
	t.Helper()
	open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(manifest)), nil }
	output, _, err := inject.Run([]inject.Input{{Name: "stdin", Open: open}}, inject.Options{Remove: remove})
	if err != nil {
		t.Fatalf("%v, in:\n%s", err, manifest)
	}
	return output
}

// TestInjectThroughKubectl: kubectl get | weir inject | kubectl apply adds and removes the sidecar, however
// the workload was created.
//
//test:slow
func TestInjectThroughKubectl(t *testing.T) {
	t.Parallel()
	c := realCluster(t)
	for i, test := range []struct {
		create, get string
		injected    bool
		// repaired: it becomes a workload with one writer, and is injected again.
		repaired bool
	}{
		{"kubectl apply -f -", "deployment shop -o yaml", false, false},
		{"kubectl create -f -", "deployment shop -o json", false, false},
		{"kubectl create -f -", "deployments -o yaml", true, false},
		{"kubectl create -f -", "deployment shop -o yaml", true, true},
		{"helm install shop CHART", "deployments -o json", true, false},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			t.Parallel()
			namespace, err := c.admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
				GenerateName: fmt.Sprintf("inject-%d-", i), Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted"},
			}}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			dir, manifest := t.TempDir(), restrictedShop
			run := func(command, stdin string) string {
				t.Helper()
				args := strings.Fields(strings.Replace(command, "CHART", filepath.Join(dir, "chart"), 1))
				cmd := exec.Command(filepath.Join(os.Getenv(kubeBin), args[0]), args[1:]...)
				var log bytes.Buffer
				cmd.Env = []string{"HOME=" + dir, "KUBECONFIG=" + c.kubeconfig(namespace.Name, adminToken, namespace.Name)}
				cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &log
				output, err := cmd.Output()
				if errors.Is(err, os.ErrNotExist) {
					t.Skip(err)
				} else if err != nil {
					t.Fatalf("%s: %v: %s\n%s", command, err, &log, stdin)
				}
				return string(output)
			}
			// settled waits for the controller, whose change of the status would make kubectl apply fail.
			settled := func() (d *appsv1.Deployment) {
				t.Helper()
				eventually(t, "the status", func() bool {
					d, err = c.admin.AppsV1().Deployments(namespace.Name).Get(t.Context(), "shop", metav1.GetOptions{})
					return err == nil && d.Status.ObservedGeneration == d.Generation && len(d.Status.Conditions) == 2
				})
				return d
			}
			if test.injected {
				manifest = injectInto(t, manifest, false)
			}
			if err := errors.Join(os.MkdirAll(filepath.Join(dir, "chart/templates"), 0o755),
				os.WriteFile(filepath.Join(dir, "chart/Chart.yaml"), []byte("{apiVersion: v2, name: shop, version: 1.0.0}"), 0o644),
				os.WriteFile(filepath.Join(dir, "chart/templates/shop.yaml"), []byte(manifest), 0o644)); err != nil {
				t.Fatal(err)
			}
			run(test.create, manifest)
			before := settled().Spec
			if !test.injected {
				run("kubectl apply -f -", injectInto(t, run("kubectl get "+test.get, ""), false))
			}

			pod, err := c.admin.CoreV1().Pods(namespace.Name).Create(t.Context(),
				&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "shop"}, Spec: settled().Spec.Template.Spec}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			if err != nil || len(pod.Spec.Containers) != 2 || pod.Spec.Containers[0].Lifecycle == nil || pod.Status.QOSClass != corev1.PodQOSGuaranteed {
				t.Fatalf("%v, want a Guaranteed pod with the sidecar: %v", err, pod)
			}
			live := run("kubectl get "+test.get, "")
			if again := injectInto(t, live, false); again != live {
				t.Errorf("a second run changes\n%s\nto\n%s", live, again)
			}

			if test.repaired {
				run("kubectl patch deployment shop -p "+withRecreate, "")
				before.Strategy = settled().Spec.Strategy
				run("kubectl apply -f -", injectInto(t, run("kubectl get "+test.get, ""), false))
				if hooks := settled().Spec.Template.Spec.Containers[0].Lifecycle; hooks != nil {
					t.Errorf("one writer keeps %v", hooks)
				}
				live = run("kubectl get "+test.get, "")
			}

			run("kubectl apply -f -", injectInto(t, live, true))
			after := settled()
			before.Template.Spec.Containers = before.Template.Spec.Containers[:1]
			before.Template.Spec.Containers[0].Lifecycle = nil
			if !equality.Semantic.DeepEqual(after.Spec, before) || strings.Contains(fmt.Sprint(after.Annotations), "weir") {
				t.Errorf("after --remove: %v", after)
			}
		})
	}
}
