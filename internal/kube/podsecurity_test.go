package kube

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	openfaas "github.com/openfaas/faas-provider/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
)

// admit returns the API server's verdict on a pod.
func (p *testNamespace) admit(t *testing.T, spec corev1.PodSpec) error {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "trial"}, Spec: spec}
	_, err := p.admin.CoreV1().Pods(p.namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err
}

// setPodSecurity sets the levels of the namespace, and waits until the API server enforces them.
// enforce is baseline or restricted.
func (p *testNamespace) setPodSecurity(t *testing.T, enforce, warn string) {
	t.Helper()
	patch := `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"` + enforce + `","pod-security.kubernetes.io/warn":"` + warn + `"}}}`
	_, err := p.admin.CoreV1().Namespaces().Patch(t.Context(), p.namespace, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	must(t, err)
	_, pod := template("trial")
	pod.Spec.HostPID = true
	eventually(t, "the level "+enforce, func() bool {
		err := p.admit(t, pod.Spec)
		return err != nil && strings.Contains(err.Error(), enforce)
	})
}

func TestSampleIsRestricted(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.setPodSecurity(t, "restricted", "restricted")
	file, err := os.Open("../../deploy/function.yaml")
	must(t, err)
	defer file.Close()
	var sample appsv1.Deployment
	must(t, yaml.NewYAMLOrJSONDecoder(file, 4096).Decode(&sample))
	must(t, p.admit(t, sample.Spec.Template.Spec))
}

// The namespace enforces restricted without a warning, and only since some functions exist.
//
//test:slow
func TestDeployWhereRestrictedIsEnforced(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	for _, name := range []string{"old", "own-user", "privileged"} {
		must(t, l.Deploy(ctx, p.request(name), false))
	}
	p.edit(t, "own-user", "kubectl-edit", `"securityContext":{"runAsUser":1000}`)
	p.edit(t, "privileged", "kubectl-edit", `"securityContext":{"capabilities":{"add":["NET_ADMIN"]}}`)
	p.setPodSecurity(t, "restricted", "privileged")
	must(t, l.Deploy(ctx, p.request("new", func(d *openfaas.FunctionDeployment) { d.ReadOnlyRootFilesystem = true }), false))
	must(t, p.admit(t, p.live(t, "new").Spec.Template.Spec))
	for name, want := range map[string]int64{"new": 12000, "old": 12000, "own-user": 1000} {
		must(t, l.Deploy(ctx, p.request(name), true))
		pod := p.live(t, name).Spec.Template.Spec
		must(t, p.admit(t, pod))
		user := pod.Containers[0].SecurityContext.RunAsUser
		if user == nil {
			user = pod.SecurityContext.RunAsUser
		}
		if user == nil || *user != want { // the kubelet refuses a named user with runAsNonRoot
			t.Errorf("%s does not run as %d: %+v", name, want, pod)
		}
	}
	if err := l.Deploy(ctx, p.request("privileged"), true); !errors.Is(err, function.ErrForbidden) || !strings.Contains(err.Error(), "NET_ADMIN") {
		t.Errorf("a function whose pods are refused: %v", err)
	}
}

// Where restricted is only warned about, images keep their user, and the warning is passed on.
//
//test:slow
func TestDeployPassesWarningsOn(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	p.setPodSecurity(t, "baseline", "restricted")
	ctx, warnings := function.CollectWarnings(t.Context())
	must(t, l.Deploy(ctx, p.request("f"), false))
	pod := p.live(t, "f").Spec.Template.Spec
	if s := pod.SecurityContext; s.RunAsUser != nil || s.RunAsNonRoot != nil || pod.Containers[0].SecurityContext.Capabilities != nil {
		t.Errorf("restricted without need: %+v", pod)
	}
	isWarning := func(text string) bool { return strings.Contains(text, "would violate PodSecurity") }
	if all := warnings.All(); len(all) != 1 || !isWarning(all[0]) || !slices.ContainsFunc(l.log.all(), isWarning) {
		t.Fatalf("warnings %q, log %q", all, l.log.all())
	}
	eventually(t, "the Event", func() bool {
		events := p.events(t, "DeployWarning")
		return len(events) == 1 && isWarning(events[0].Message) && events[0].InvolvedObject.UID == p.live(t, "f").UID
	})
}

// A request of 40 millibytes lets pods run, but a limit does not.
//
//test:slow
func TestDeployNamesDockersMegabytes(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx, warnings := function.CollectWarnings(t.Context())
	d := p.request("f")
	d.Requests = &openfaas.FunctionResources{Memory: "40m"}
	must(t, l.Deploy(ctx, d, false))
	if all := strings.Join(warnings.All(), "\n"); !strings.Contains(all, "write 40Mi") {
		t.Errorf("a request: warnings %q", all)
	}
	d.Limits = d.Requests
	if err := l.Deploy(ctx, d, true); !errors.Is(err, function.ErrInvalid) || !strings.Contains(err.Error(), "write 40Mi") {
		t.Errorf("a limit: %v", err)
	}
}
