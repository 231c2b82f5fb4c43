package kube

import (
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/openfaas/faas-provider/logs"
	openfaas "github.com/openfaas/faas-provider/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// startDeployer starts a weir that may deploy functions.
func startDeployer(t *testing.T) (*testNamespace, *testProvider) {
	t.Helper()
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, deployRules()...) })
	return p, p.start(t).waitSynced(t)
}

func (p *testNamespace) request(name string, change ...func(*openfaas.FunctionDeployment)) *openfaas.FunctionDeployment {
	d := &openfaas.FunctionDeployment{Service: name, Namespace: p.namespace, Image: "example.test/" + name + ":latest"}
	for _, f := range change {
		f(d)
	}
	return d
}

func (p *testNamespace) live(t *testing.T, name string) *appsv1.Deployment {
	t.Helper()
	d, err := p.admin.AppsV1().Deployments(p.namespace).Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	return d
}

// edit changes the function's container as kubectl does.
func (p *testNamespace) edit(t *testing.T, name, manager, container string) {
	t.Helper()
	patch := `{"spec":{"template":{"spec":{"containers":[{"name":"` + name + `",` + container + `}]}}}}`
	_, err := p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{FieldManager: manager})
	must(t, err)
}

func envOf(d *appsv1.Deployment) map[string]string {
	env := map[string]string{}
	for _, e := range d.Spec.Template.Spec.Containers[0].Env {
		env[e.Name] = e.Value
	}
	return env
}

// TestDeployKeepsChangesOfOthers: memory is set with kubectl, variables with faas-cli, and
// replicas by an HPA. Whoever changes something again, the others' values remain.
//
//test:slow
func TestDeployKeepsChangesOfOthers(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	must(t, l.SaveSecret(ctx, &openfaas.Secret{Name: "key", Namespace: p.namespace, Value: "v"}, false))
	must(t, l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) {
		d.EnvVars, d.Secrets = map[string]string{"A": "1", "B": "1"}, []string{"key"}
		d.Labels, d.Annotations = &map[string]string{"team": "x"}, &map[string]string{"note": "x"}
		d.Constraints, d.ReadOnlyRootFilesystem = []string{"disk=ssd"}, true
		d.Limits = &openfaas.FunctionResources{CPU: "1"}
	}), false))
	first := p.live(t, "f")
	if pod := first.Spec.Template.Spec; len(pod.Volumes) != 2 || pod.NodeSelector["disk"] != "ssd" || first.Labels["team"] != "x" || pod.Containers[0].Resources.Limits.Cpu().String() != "1" {
		t.Errorf("created: %+v", first)
	}
	eventually(t, "the function", func() bool { return l.fleet.Get(p.ref("f")) != nil })

	p.edit(t, "f", "kubectl-set", `"resources":{"limits":{"memory":"123Mi"}}`)
	p.edit(t, "f", "kubectl-edit", `"livenessProbe":{"httpGet":{"path":"/alive"},"periodSeconds":33},"readinessProbe":null`)
	p.resize(t, p.ref("f"), 2)
	must(t, l.Scale(ctx, p.ref("f"), 3, ""))
	for range 2 {
		must(t, l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) { d.EnvVars = map[string]string{"B": "2"} }), true))
		d := p.live(t, "f")
		pod, c := d.Spec.Template.Spec, d.Spec.Template.Spec.Containers[0]
		if *d.Spec.Replicas != 3 || c.Resources.Limits.Memory().String() != "123Mi" {
			t.Errorf("%d replicas with memory %s, expected 3 with 123Mi", *d.Spec.Replicas, c.Resources.Limits.Memory())
		}
		if env := envOf(d); !reflect.DeepEqual(env, map[string]string{"B": "2", "OPENFAAS_NAME": "f", "OPENFAAS_NAMESPACE": p.namespace}) {
			t.Errorf("environment %v", env)
		}
		if c.ReadinessProbe != nil || c.LivenessProbe.HTTPGet.Path != "/alive" || c.LivenessProbe.PeriodSeconds != 33 {
			t.Errorf("probes %+v, %+v", c.ReadinessProbe, c.LivenessProbe)
		}
		if *pod.TerminationGracePeriodSeconds != 60 || *c.SecurityContext.AllowPrivilegeEscalation || *pod.AutomountServiceAccountToken {
			t.Errorf("a default is missing: %+v", pod)
		}
		if len(pod.Volumes)+len(c.VolumeMounts)+len(pod.NodeSelector) > 0 || d.Labels["team"]+d.Annotations["note"] != "" ||
			c.SecurityContext.ReadOnlyRootFilesystem != nil || !c.Resources.Limits.Cpu().IsZero() {
			t.Errorf("not removed: %+v", d)
		}
	}
}

//test:slow
func TestDeployRestartsPods(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	must(t, l.Deploy(t.Context(), p.request("f"), false))
	template := func() corev1.PodTemplateSpec { return p.live(t, "f").Spec.Template }
	before := template()
	must(t, l.Deploy(t.Context(), p.request("f"), true))
	if reflect.DeepEqual(before, template()) {
		t.Error("the same template after a second deployment of :latest")
	}
	byDigest := p.request("f", func(d *openfaas.FunctionDeployment) { d.Image = "example.test/f@sha256:" + strings.Repeat("0", 64) })
	must(t, l.Deploy(t.Context(), byDigest, true))
	before = template()
	must(t, l.Deploy(t.Context(), byDigest, true))
	if !reflect.DeepEqual(before, template()) {
		t.Error("new pods although the image cannot have changed")
	}
}

//test:slow
func TestDeployLeavesForeignObjects(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "g"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 1234}}}}
	_, err := p.admin.CoreV1().Services(p.namespace).Create(ctx, service, metav1.CreateOptions{})
	must(t, err)
	before := p.live(t, "f").Generation
	for what, err := range map[string]error{
		"create": l.Deploy(ctx, p.request("f"), false), "update": l.Deploy(ctx, p.request("f"), true), "remove": l.Remove(ctx, p.ref("f")),
	} {
		if !errors.Is(err, function.ErrConflict) || !strings.Contains(err.Error(), "kubectl") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if d := p.live(t, "f"); d.Generation != before || d.Labels != nil {
		t.Errorf("changed: %+v", d)
	}
	must(t, l.Deploy(ctx, p.request("g"), false))
	must(t, l.Remove(ctx, p.ref("g")))
	if service, err = p.admin.CoreV1().Services(p.namespace).Get(ctx, "g", metav1.GetOptions{}); err != nil || service.Spec.Ports[0].Port != 1234 {
		t.Errorf("the Service is %+v, %v", service, err)
	}
}

// TestDeployAfterOpenFaaS: a Deployment of OpenFaaS keeps its selector, container and replicas,
// but not the variables that a new request does not have.
//
//test:slow
func TestDeployAfterOpenFaaS(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	replicas, labels := int32(4), map[string]string{"faas_function": "f", "own": "y"}
	c := corev1.Container{
		Name: "other", Image: "example.test/f:0", Env: []corev1.EnvVar{{Name: "OLD", Value: "1"}},
		VolumeMounts: []corev1.VolumeMount{{Name: "f-secrets", MountPath: "/var/openfaas/secrets"}}, Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}},
	}
	volume := corev1.Volume{Name: "f-secrets", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	history := int32(7)
	_, err := p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "f", Labels: labels},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels}, RevisionHistoryLimit: &history,
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{c}, Volumes: []corev1.Volume{volume}}},
		},
	}, metav1.CreateOptions{FieldManager: "openfaas"})
	must(t, err)
	must(t, l.SaveSecret(t.Context(), &openfaas.Secret{Name: "key", Namespace: p.namespace, Value: "v"}, false))
	for range 2 {
		must(t, l.Deploy(t.Context(), p.request("f", func(d *openfaas.FunctionDeployment) {
			d.EnvVars, d.Secrets = map[string]string{"NEW": "1"}, []string{"key"}
		}), true))
		d := p.live(t, "f")
		pod := d.Spec.Template.Spec
		if *d.Spec.Replicas != 4 || *d.Spec.RevisionHistoryLimit != 7 || len(pod.Containers) != 1 || pod.Containers[0].Name != "other" || !maps.Equal(d.Spec.Selector.MatchLabels, labels) {
			t.Errorf("changed too much: %+v", d.Spec)
		}
		if env := envOf(d); env["NEW"] != "1" || len(env) != 3 || len(pod.Volumes) != 1 || pod.Volumes[0].Projected == nil {
			t.Errorf("environment %v, volumes %+v", env, pod.Volumes)
		}
	}
	must(t, l.Remove(t.Context(), p.ref("f")))
}

//test:slow
func TestDeployErrors(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	must(t, l.Deploy(ctx, p.request("f"), false))
	limited := newTestNamespace(t, kindDeployments)
	reader := limited.start(t).waitSynced(t)
	for what, tc := range map[string]struct {
		err, kind error
		text      string
	}{
		"create twice":    {l.Deploy(ctx, p.request("f"), false), function.ErrConflict, "exists already"},
		"update unknown":  {l.Deploy(ctx, p.request("g"), true), function.ErrNotFound, "g"},
		"remove unknown":  {l.Remove(ctx, p.ref("g")), function.ErrNotFound, "g"},
		"unknown secret":  {l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) { d.Secrets = []string{"no"} }), true), function.ErrInvalid, "faas-cli secret create no"},
		"no image":        {l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) { d.Image = "" }), true), function.ErrInvalid, "image"},
		"other namespace": {l.Deploy(ctx, limited.request("f"), false), function.ErrInvalid, p.namespace},
		"no namespace":    {l.Remove(ctx, function.Ref{Name: "f"}), function.ErrInvalid, "no namespace"},
		"request too large": {l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) {
			d.Limits, d.Requests = &openfaas.FunctionResources{CPU: "1"}, &openfaas.FunctionResources{CPU: "2"}
		}), true), function.ErrInvalid, "cpu limit"},
		"deploy forbidden":  {reader.Deploy(ctx, limited.request("f"), false), function.ErrForbidden, "deploy.enabled=true"},
		"secrets forbidden": {func() error { _, err := reader.Secrets(ctx, limited.namespace); return err }(), function.ErrForbidden, "list secrets"},
	} {
		if !errors.Is(tc.err, tc.kind) || !strings.Contains(tc.err.Error(), tc.text) {
			t.Errorf("%s: %v, expected %v with %q", what, tc.err, tc.kind, tc.text)
		}
	}
}

func TestSecrets(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	client := p.admin.CoreV1().Secrets(p.namespace)
	_, err := client.Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "foreign"}, Data: map[string][]byte{"a": []byte("1")}}, metav1.CreateOptions{})
	must(t, err)
	_, err = client.Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "registry"}, Type: corev1.SecretTypeDockerConfigJson, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte("{}")},
	}, metav1.CreateOptions{})
	must(t, err)
	save := func(name, value string, update bool) error {
		return l.SaveSecret(ctx, &openfaas.Secret{Name: name, Namespace: p.namespace, Value: value}, update)
	}
	must(t, save("key", "1", false))
	must(t, save("key", "2", true))
	if s, err := client.Get(ctx, "key", metav1.GetOptions{}); err != nil || string(s.Data["key"]) != "2" || len(s.Data) != 1 {
		t.Errorf("%+v, %v", s, err)
	}
	if all, err := l.Secrets(ctx, p.namespace); err != nil || !reflect.DeepEqual(all, []openfaas.Secret{{Name: "key", Namespace: p.namespace}}) {
		t.Errorf("listed %+v, %v", all, err)
	}
	for what, tc := range map[string]struct{ err, kind error }{
		"create twice":   {save("key", "3", false), function.ErrConflict},
		"update unknown": {save("no", "3", true), function.ErrNotFound},
		"update foreign": {save("foreign", "3", true), function.ErrConflict},
		"remove foreign": {l.RemoveSecret(ctx, p.namespace, "foreign"), function.ErrConflict},
		"remove unknown": {l.RemoveSecret(ctx, p.namespace, "no"), function.ErrNotFound},
		"no value":       {save("key", "", true), function.ErrInvalid},
		"invalid name":   {save("A/b", "1", true), function.ErrInvalid},
	} {
		if !errors.Is(tc.err, tc.kind) {
			t.Errorf("%s: %v, expected %v", what, tc.err, tc.kind)
		}
	}
	must(t, l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) { d.Secrets = []string{"registry", "foreign"} }), false))
	pod := p.live(t, "f").Spec.Template.Spec
	if len(pod.ImagePullSecrets) != 1 || pod.ImagePullSecrets[0].Name != "registry" || !slices.Equal(secretNames(&pod), []string{"foreign"}) {
		t.Errorf("pull secrets %v, files %v", pod.ImagePullSecrets, secretNames(&pod))
	}
	must(t, l.RemoveSecret(ctx, p.namespace, "key"))
	if _, err := client.Get(ctx, "key", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("after it was removed: %v", err)
	}
}

// TestPullPolicy: the configured policy applies to images named by a tag, also when they change.
//
//test:slow
func TestPullPolicy(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, deployRules()...) })
	l := p.start(t, func(c *Config) { c.PullPolicy = string(corev1.PullIfNotPresent) }).waitSynced(t)
	policy := func() corev1.PullPolicy { return p.live(t, "f").Spec.Template.Spec.Containers[0].ImagePullPolicy }
	must(t, l.Deploy(t.Context(), p.request("f"), false))
	if got := policy(); got != corev1.PullIfNotPresent {
		t.Errorf("created with %s", got)
	}
	must(t, l.Deploy(t.Context(), p.request("f", func(d *openfaas.FunctionDeployment) { d.Image = "example.test/f:2" }), true))
	if got := policy(); got != corev1.PullIfNotPresent {
		t.Errorf("updated to %s", got)
	}
}

// TestDeployRulesAreMinimal: weir uses all permissions of deployRules, and no others.
//
//test:slow
func TestDeployRulesAreMinimal(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	ctx := t.Context()
	key := &openfaas.Secret{Name: "key", Namespace: p.namespace, Value: "1"}
	must(t, l.SaveSecret(ctx, key, false))
	must(t, l.SaveSecret(ctx, key, true))
	_, err := l.Secrets(ctx, p.namespace)
	must(t, err)
	must(t, l.Deploy(ctx, p.request("f", func(d *openfaas.FunctionDeployment) { d.Secrets = []string{"key"} }), false))
	eventually(t, "a pod", func() bool { e := l.fleet.Get(p.ref("f")); return e != nil && len(e.Function().Pods) == 1 })
	l.Logs(ctx, logs.Request{Name: "f", Namespace: p.namespace}, func(logs.Message) error { return nil }) // there is no kubelet
	must(t, l.Remove(ctx, p.ref("f")))
	must(t, l.RemoveSecret(ctx, p.namespace, "key"))
	p.compareRules(t, slices.Concat(functionRules(p.namespace, "weir"), ownRules("weir"), deployRules()), deployRules())
}

// TestOptionalRulesOfChart: the chart grants deployRules and serviceRules only if they are enabled.
//
//test:slow
func TestOptionalRulesOfChart(t *testing.T) {
	helm := filepath.Join(os.Getenv(kubeBin), "helm")
	if os.Getenv(kubeBin) == "" {
		t.Skip(kubeBin + " is not set: it names the directory with helm")
	}
	for value, want := range map[string][]rbacv1.PolicyRule{
		"deploy.enabled=false":  functionRules("weir", "weir"),
		"deploy.enabled=true":   append(functionRules("weir", "weir"), deployRules()...),
		"logs.enabled=true":     append(functionRules("weir", "weir"), logRule()),
		"services.enabled=true": append(functionRules("weir", "weir"), serviceRules()...),
	} {
		out, err := exec.Command(helm, "template", "weir", "../../chart", "-n", "weir", "--kube-version", "1.35",
			"--set", value, "-s", "templates/rbac.yaml").Output()
		must(t, err)
		for decoder := yaml.NewYAMLOrJSONDecoder(strings.NewReader(string(out)), 4096); ; {
			var role rbacv1.Role
			if err := decoder.Decode(&role); err != nil {
				t.Fatalf("no role weir-functions: %v", err)
			}
			if role.Kind != "Role" || role.Name != "weir-functions" {
				continue
			}
			if !reflect.DeepEqual(role.Rules, want) {
				t.Errorf("%s:\n%v\nwant\n%v", value, role.Rules, want)
			}
			break
		}
	}
}

// A function that an earlier release has deployed gets the probe's header, beside those that a user has added.
//
//test:slow
func TestDeployAddsTheProbeForTheStart(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	must(t, l.Deploy(t.Context(), p.request("f"), false))
	for edit, want := range map[string]string{`null`: "X-Watchdog-Probe ", `[{"name":"Host","value":"shop"}]`: "Host X-Watchdog-Probe "} {
		p.edit(t, "f", "kubectl-edit", `"readinessProbe":{"httpGet":{"httpHeaders":`+edit+`}}`)
		for range 2 {
			must(t, l.Deploy(t.Context(), p.request("f"), true))
			got := ""
			for _, h := range p.live(t, "f").Spec.Template.Spec.Containers[0].ReadinessProbe.HTTPGet.HTTPHeaders {
				got += h.Name + " "
			}
			if got != want {
				t.Errorf("after %s: headers %q, want %q", edit, got, want)
			}
		}
	}
}
