package kube

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// shop is a namespace for the Deployment of that name.
type shop struct {
	t              *testing.T
	c              *cluster
	namespace, dir string
}

func newShop(t *testing.T, c *cluster) *shop {
	t.Helper()
	namespace, err := c.admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		GenerateName: "inject-", Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted"},
	}}, metav1.CreateOptions{})
	must(t, err)
	return &shop{t: t, c: c, namespace: namespace.Name, dir: t.TempDir()}
}

// writeChart writes the chart for which a command has the word CHART.
func (s *shop) writeChart(manifest string) {
	s.t.Helper()
	must(s.t, os.MkdirAll(filepath.Join(s.dir, "chart/templates"), 0o755))
	must(s.t, os.WriteFile(filepath.Join(s.dir, "chart/Chart.yaml"), []byte("{apiVersion: v2, name: shop, version: 1.0.0}"), 0o644))
	must(s.t, os.WriteFile(filepath.Join(s.dir, "chart/templates/shop.yaml"), []byte(manifest), 0o644))
}

// try runs kubectl or helm.
func (s *shop) try(command, stdin string) (stdout string, _ error) {
	args := strings.Fields(strings.Replace(command, "CHART", filepath.Join(s.dir, "chart"), 1))
	cmd := exec.Command(filepath.Join(os.Getenv(kubeBin), args[0]), args[1:]...)
	var log bytes.Buffer
	cmd.Env = []string{"HOME=" + s.dir, "KUBECONFIG=" + s.c.kubeconfig(s.namespace, adminToken, s.namespace)}
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &log
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s\n%s", command, err, &log, stdin)
	}
	return string(output), nil
}

func (s *shop) run(command, stdin string) (stdout string) {
	s.t.Helper()
	output, err := s.try(command, stdin)
	if errors.Is(err, os.ErrNotExist) {
		s.t.Skip(err)
	}
	must(s.t, err)
	return output
}

// settled waits for the controller, whose change of the status would make kubectl apply fail.
func (s *shop) settled() (d *appsv1.Deployment) {
	s.t.Helper()
	eventually(s.t, "the status", func() bool {
		var err error
		d, err = s.c.admin.AppsV1().Deployments(s.namespace).Get(s.t.Context(), "shop", metav1.GetOptions{})
		return err == nil && d.Status.ObservedGeneration == d.Generation && len(d.Status.Conditions) == 2
	})
	return d
}

// TestInjectThroughKubectl: kubectl get | weir inject | kubectl apply adds and removes the sidecar, however
// the workload was created.
//
//test:slow
func TestInjectThroughKubectl(t *testing.T) {
	t.Parallel()
	c := realCluster(t)
	for _, test := range []struct {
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
			s := newShop(t, c)
			manifest := restrictedShop
			if test.injected {
				manifest = injectInto(t, manifest, false)
			}
			s.writeChart(manifest)
			s.run(test.create, manifest)
			before := s.settled().Spec
			if !test.injected {
				s.run("kubectl apply -f -", injectInto(t, s.run("kubectl get "+test.get, ""), false))
			}

			pod, err := c.admin.CoreV1().Pods(s.namespace).Create(t.Context(),
				&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "shop"}, Spec: s.settled().Spec.Template.Spec}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			if err != nil || len(pod.Spec.Containers) != 2 || pod.Spec.Containers[0].Lifecycle == nil || pod.Status.QOSClass != corev1.PodQOSGuaranteed {
				t.Fatalf("%v, want a Guaranteed pod with the sidecar: %v", err, pod)
			}
			live := s.run("kubectl get "+test.get, "")
			if again := injectInto(t, live, false); again != live {
				t.Errorf("a second run changes\n%s\nto\n%s", live, again)
			}

			if test.repaired {
				s.run("kubectl patch deployment shop -p "+withRecreate, "")
				before.Strategy = s.settled().Spec.Strategy
				s.run("kubectl apply -f -", injectInto(t, s.run("kubectl get "+test.get, ""), false))
				if hooks := s.settled().Spec.Template.Spec.Containers[0].Lifecycle; hooks != nil {
					t.Errorf("one writer keeps %v", hooks)
				}
				live = s.run("kubectl get "+test.get, "")
			}

			s.run("kubectl apply -f -", injectInto(t, live, true))
			after := s.settled()
			before.Template.Spec.Containers = before.Template.Spec.Containers[:1]
			before.Template.Spec.Containers[0].Lifecycle = nil
			if !equality.Semantic.DeepEqual(after.Spec, before) || strings.Contains(fmt.Sprint(after.Annotations), "weir") {
				t.Errorf("after --remove: %v", after)
			}
		})
	}
}

// A Deployment that exists has a rollingUpdate, which the API server refuses beside the strategy Recreate.
//
//test:slow
func TestRecreateAppliesToAnExistingDeployment(t *testing.T) {
	t.Parallel()
	c := realCluster(t)
	const serverSide = "kubectl apply --server-side -f -"
	writer := restrictedShop + "        volumeMounts: [{name: v, mountPath: /files}]\n      volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]\n"
	for name, test := range map[string]struct {
		create, update, strategy string
		fromCluster, needsPatch  bool
	}{
		"from the cluster":         {create: "kubectl create -f -", update: "kubectl apply -f -", fromCluster: true},
		"from a file":              {create: "kubectl apply -f -", update: "kubectl apply -f -"},
		"Helm 3":                   {create: "helm install shop CHART", update: "helm upgrade shop CHART"},
		"server-side, own values":  {create: serverSide, update: serverSide, strategy: "rollingUpdate: {maxSurge: 1}"},
		"server-side, its default": {create: serverSide, update: serverSide, needsPatch: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, c)
			manifest := writer
			if test.strategy != "" {
				manifest += "  strategy: {" + test.strategy + "}\n"
			}
			s.writeChart(manifest)
			s.run(test.create, manifest)
			s.settled()
			if test.fromCluster {
				manifest = s.run("kubectl get deployment shop -o yaml", "")
			}
			manifest = injectInto(t, manifest, false)
			s.writeChart(manifest)
			// No manifest can remove a default in a server-side apply. It must then fail as a whole, and the manual's command must help.
			if test.needsPatch {
				if _, err := s.try(test.update, manifest); err == nil || len(s.settled().Spec.Template.Spec.Containers) != 1 {
					t.Fatalf("the pods have changed, or it needs no patch: %v", err)
				}
				manual, err := os.ReadFile("../../docs/reference/kubernetes.md")
				must(t, err)
				patch := regexp.MustCompile(`kubectl patch deployment shop .*`).Find(manual)
				s.run(strings.ReplaceAll(string(patch), "'", ""), "")
			}
			s.run(test.update, manifest)
			spec := s.settled().Spec
			if spec.Strategy != (appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}) || len(spec.Template.Spec.Containers) != 2 {
				t.Errorf("got %v", spec)
			}
		})
	}
}
