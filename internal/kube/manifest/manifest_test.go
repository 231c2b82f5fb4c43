package manifest

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
)

func normalize(t *testing.T, text []byte) (object any) {
	t.Helper()
	if err := json.Unmarshal(text, &object); err != nil {
		t.Fatal(err)
	}
	return object
}

// expect compares an object with a manifest.
func expect(t *testing.T, object any, manifest string) {
	t.Helper()
	got, err := json.Marshal(object)
	if err != nil {
		t.Fatal(err)
	}
	want, err := yaml.ToJSON([]byte(manifest))
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(normalize(t, got), normalize(t, want)) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func full() *types.FunctionDeployment {
	return &types.FunctionDeployment{
		Service: "hello", Namespace: "fn", Image: "example.test/hello:1", EnvProcess: "./handler",
		EnvVars:     map[string]string{"write_timeout": "2m", "A": "1"},
		Constraints: []string{"kubernetes.io/arch=amd64"}, Secrets: []string{"registry", "key"},
		Labels:                 &map[string]string{"team": "x"},
		Annotations:            &map[string]string{"com.openfaas.ready.http.path": "/_/ready"},
		Limits:                 &types.FunctionResources{Memory: "128Mi", NvidiaGPU: "1"},
		Requests:               &types.FunctionResources{CPU: "100m"},
		ReadOnlyRootFilesystem: true,
	}
}

func TestDeployment(t *testing.T) {
	config, err := Deployment(full(), []string{"registry"})
	if err != nil {
		t.Fatal(err)
	}
	expect(t, config, `
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
  namespace: fn
  labels: {team: x, faas_function: hello, app.kubernetes.io/managed-by: weir}
  annotations: {com.openfaas.ready.http.path: /_/ready}
spec:
  selector: {matchLabels: {faas_function: hello}}
  template:
    metadata:
      labels: {team: x, faas_function: hello, app.kubernetes.io/managed-by: weir}
      annotations: {com.openfaas.ready.http.path: /_/ready, cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: weir-tmp}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      terminationGracePeriodSeconds: 240
      nodeSelector: {kubernetes.io/arch: amd64}
      imagePullSecrets: [{name: registry}]
      containers:
        - name: hello
          image: example.test/hello:1
          imagePullPolicy: Always
          env:
            - {name: A, value: "1"}
            - {name: OPENFAAS_NAME, value: hello}
            - {name: OPENFAAS_NAMESPACE, value: fn}
            - {name: WATCHDOG_DISK_SIZE, value: 1Gi}
            - {name: fprocess, value: ./handler}
            - {name: write_timeout, value: 2m}
          ports: [{name: http, containerPort: 8080, protocol: TCP}]
          resources: {limits: {memory: 128Mi, nvidia.com/gpu: "1"}, requests: {cpu: 100m}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true}
          readinessProbe: {httpGet: {path: /_/ready, port: http}, periodSeconds: 2, failureThreshold: 1, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /_/health, port: http}, periodSeconds: 10, timeoutSeconds: 5}
          volumeMounts:
            - {name: weir-tmp, mountPath: /tmp}
            - {name: weir-secrets, mountPath: /var/openfaas/secrets, readOnly: true}
      volumes:
        - {name: weir-tmp, emptyDir: {sizeLimit: 1Gi}}
        - {name: weir-secrets, projected: {sources: [{secret: {name: key}}]}}
`)
	anywhere, err := Deployment(&types.FunctionDeployment{Service: "hello", Image: "i"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, anywhere.Spec.Template.Spec.Containers[0].Env, `
- {name: OPENFAAS_NAME, value: hello}
- {name: OPENFAAS_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}
`)
	expect(t, Service(&types.FunctionDeployment{Service: "hello"}), `
apiVersion: v1
kind: Service
metadata:
  name: hello
  labels: {faas_function: hello, app.kubernetes.io/managed-by: weir}
spec:
  selector: {faas_function: hello}
  ports: [{name: http, port: 8080, protocol: TCP, targetPort: http}]
`)
}

// TestChange: everything that only the first request has set is removed, and edits of weir's
// defaults remain.
func TestChange(t *testing.T) {
	config, err := Deployment(full(), nil)
	if err != nil {
		t.Fatal(err)
	}
	pod := config.Spec.Template.Spec
	pod.WithEnableServiceLinks(true)
	pod.Containers[0].LivenessProbe.HTTPGet.WithPath("/alive")
	next := &types.FunctionDeployment{Service: "hello", Namespace: "fn", Image: "example.test/hello@sha256:0"}
	UpdateDeployment(config, "hello", next, nil)

	want, err := Deployment(next, nil)
	if err != nil {
		t.Fatal(err)
	}
	want.Spec.Template.Spec.WithEnableServiceLinks(true)
	want.Spec.Template.Spec.Containers[0].LivenessProbe.HTTPGet.WithPath("/alive")
	text, _ := json.Marshal(want)
	expect(t, config, string(text))
	if policy := *config.Spec.Template.Spec.Containers[0].ImagePullPolicy; policy != corev1.PullIfNotPresent {
		t.Errorf("pull policy %s of an image with a digest", policy)
	}

	// Edits remain as long as the request has the same values.
	pod.WithTerminationGracePeriodSeconds(7)
	UpdateDeployment(config, "hello", next, nil)
	if *pod.TerminationGracePeriodSeconds != 7 {
		t.Errorf("grace period %d, expected the edited one", *pod.TerminationGracePeriodSeconds)
	}
	next.EnvVars = map[string]string{"exec_timeout": "5m"}
	UpdateDeployment(config, "hello", next, nil)
	if *pod.TerminationGracePeriodSeconds != 330 {
		t.Errorf("grace period %d, expected one for exec_timeout", *pod.TerminationGracePeriodSeconds)
	}
}

// The same request corrects a Deployment whose probes do not follow its annotations.
func TestChangeAppliesIgnoredAnnotations(t *testing.T) {
	d := &types.FunctionDeployment{Service: "hello", Image: "i"}
	config, err := Deployment(d, nil)
	if err != nil {
		t.Fatal(err)
	}
	config.Annotations = map[string]string{healthPathKey: "/healthz", "com.openfaas.ready.http.periodSeconds": "7"}
	d.Annotations = &config.Annotations
	UpdateDeployment(config, "hello", d, nil)
	expect(t, config.Spec.Template.Spec.Containers[0].ReadinessProbe,
		`httpGet: {path: /healthz, port: http}`+"\nperiodSeconds: 7\nfailureThreshold: 1\ntimeoutSeconds: 5")
}

func TestValidate(t *testing.T) {
	if err := Validate(full()); err != nil {
		t.Error(err)
	}
	for want, change := range map[string]func(*types.FunctionDeployment){
		`name "Hello"`:      func(d *types.FunctionDeployment) { d.Service = "Hello" },
		`name "1st"`:        func(d *types.FunctionDeployment) { d.Service = "1st" },
		`namespace "a.b"`:   func(d *types.FunctionDeployment) { d.Namespace = "a.b" },
		`image ""`:          func(d *types.FunctionDeployment) { d.Image = "" },
		`image "a b"`:       func(d *types.FunctionDeployment) { d.Image = "a b" },
		`variable "a=b"`:    func(d *types.FunctionDeployment) { d.EnvVars["a=b"] = "" },
		`secret "../x"`:     func(d *types.FunctionDeployment) { d.Secrets = []string{"../x"} },
		"expected key=val":  func(d *types.FunctionDeployment) { d.Constraints = []string{"node.platform.os == linux"} },
		`limits memory "x`:  func(d *types.FunctionDeployment) { d.Limits.Memory = "x" },
		`requests cpu "-1"`: func(d *types.FunctionDeployment) { d.Requests.CPU = "-1" },
		`label "a b"`:       func(d *types.FunctionDeployment) { d.Labels = &map[string]string{"a b": "c"} },
		"weir sets this":    func(d *types.FunctionDeployment) { d.Labels = &map[string]string{FunctionLabel: "other"} },
		`annotation "a b"`:  func(d *types.FunctionDeployment) { d.Annotations = &map[string]string{"a b": "c"} },
		"at least 1, or":    func(d *types.FunctionDeployment) { (*d.Annotations)["com.openfaas.ready.http.periodSeconds"] = "0" },
		`Threshold "3s"`: func(d *types.FunctionDeployment) {
			(*d.Annotations)["com.openfaas.health.http.failureThreshold"] = "3s"
		},
		`"999999h"`: func(d *types.FunctionDeployment) {
			(*d.Annotations)["com.openfaas.health.http.initialDelay"] = "999999h"
		},
		"begins with /": func(d *types.FunctionDeployment) { d.Annotations = &map[string]string{healthPathKey: "x"} },
	} {
		d := full()
		change(d)
		if err := Validate(d); !errors.Is(err, function.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, expected an error with %q", err, want)
		}
	}
	d := full()
	d.Service, d.Image, d.Constraints = "A", "", []string{"x"}
	if err := Validate(d); strings.Count(err.Error(), "\n") != 2 {
		t.Errorf("expected three mistakes: %v", err)
	}
}
