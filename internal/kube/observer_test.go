package kube

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/inject"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	sidecar = "{name: weir-observer, image: fwatchdog, ports: [{name: weir-observer, containerPort: 9781}], " +
		"readinessProbe: {httpGet: {path: /_/ready, port: weir-observer}, periodSeconds: 2, failureThreshold: 1}}"
	preStop = "lifecycle: {preStop: {sleep: {seconds: 5}}}"
)

func podFrom(t *testing.T, spec, status string) *corev1.Pod {
	t.Helper()
	var pod corev1.Pod
	must(t, yaml.UnmarshalStrict([]byte("{spec: {"+spec+"}, status: {"+status+"}}"), &pod))
	return &pod
}

func TestObserverOf(t *testing.T) {
	with := func(containers string) string { return "containers: [" + containers + ", " + sidecar + "]" }
	for _, tc := range []struct{ name, spec, want string }{
		{"none", "containers: [{name: observer}]", ""},
		{"defaults", "containers: [{name: a}, {name: weir-observer}]", "9781 [] []"},
		{"declared port", "containers: [{name: weir-observer, ports: [{name: weir-observer, containerPort: 9782}]}]", "9782 [] []"},
		{"variable", "containers: [{name: weir-observer, env: [{name: observe_port, value: '9783'}]}]", "9783 [] []"},
		{"HTTP", with("{name: a, ports: [{name: web, containerPort: 80}], readinessProbe: {httpGet: {port: web}}, startupProbe: {httpGet: {port: 81}}, " +
			"livenessProbe: {httpGet: {port: 443, scheme: HTTPS}, periodSeconds: 7, timeoutSeconds: 3, initialDelaySeconds: 9}}"),
			"9781 [{http 80 10 1 0} {https 443 7 3 9}] []"},
		{"TCP, and not for the pod", with("{name: a, readinessProbe: {tcpSocket: {port: 80}}, livenessProbe: {httpGet: {host: db.test, port: 80}}}, " +
			"{name: b, readinessProbe: {httpGet: {port: unknown}}}"), "9781 [{tcp 80 10 1 0}] []"},
		{"all containers", "initContainers: [{name: once}, {name: linkerd-proxy, restartPolicy: Always, livenessProbe: {httpGet: {port: 4191}}}], " +
			with("{name: a, readinessProbe: {exec: {command: [x]}}}, {name: b, livenessProbe: {grpc: {port: 50051}}}"),
			"9781 [{http 4191 10 1 0} {exec 0 10 1 0} {grpc 50051 10 1 0}] [4140 4143 4190 4191]"},
		{"Istio", with("{name: a, readinessProbe: {httpGet: {path: /r, port: 15020}, periodSeconds: 4}, livenessProbe: {httpGet: {path: /l, port: 15020}}}, " +
			`{name: istio-proxy, env: [{name: ISTIO_KUBE_APP_PROBERS, value: '{"/r":{"grpc":{"port":90},"timeoutSeconds":1},"/l":{"tcpSocket":{"port":90}}}'}]}`),
			"9781 [{grpc 90 4 1 0} {tcp 90 10 1 0}] " + fmt.Sprint(meshPorts["istio-proxy"])},
	} {
		got := ""
		if _, p := readPod(podFrom(t, tc.spec, "")); p.info.Observer != nil {
			got = fmt.Sprint(p.info.Observer.Port, p.info.Observer.Probes, p.info.Observer.MeshPorts)
		}
		if got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestObserverPorts(t *testing.T) {
	const probe = "readinessProbe: {exec: {command: [x]}}"
	service := func(name string, port int) portRule {
		return portRule{targets: []servicePort{{name: name, target: intstr.FromInt(port), undeclared: name == ""}}}
	}
	for _, tc := range []struct {
		name, containers string
		rule             portRule
		want             string // the port to wait for, and the HTTP ports
	}{
		{name: "a worker", containers: "{name: a}", want: "0 []"},
		{name: "declared", containers: "{name: a, ports: [{name: grpc-api, containerPort: 90}]}", want: "90 [90]"},
		{name: "with a probe", containers: "{name: a, ports: [{containerPort: 90}], " + probe + "}", want: "0 []"},
		{name: "a setting", containers: "{name: a}", rule: portRule{fixed: 91}, want: "91 []"},
		{name: "a Service", containers: "{name: a}", rule: service("", 92), want: "92 []"},
		{name: "a Service for HTTP", containers: "{name: a}", rule: service("http", 92), want: "92 [92]"},
		{name: "only the exporter has a probe", containers: "{name: a}, {name: exporter, ports: [{name: metrics, containerPort: 9113}], " + probe + "}",
			rule: service("", 92), want: "92 []"},
	} {
		_, p := readPod(podFrom(t, "containers: ["+tc.containers+", "+sidecar+"]", ""))
		p.choose(&tc.rule)
		if got := fmt.Sprint(p.info.Observer.AwaitPort, p.info.Observer.HTTPPorts); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestObserverDoesNotDelayRequests(t *testing.T) {
	const (
		runs    = "{name: a, state: {running: {}}}, "
		ready   = "{name: a, ready: true, state: {running: {}}}, "
		unready = "{name: weir-observer, state: {running: {}}}"
		noImage = "{name: weir-observer, state: {waiting: {reason: ImagePullBackOff}}}"
		crashed = "{name: weir-observer, restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {reason: Error, exitCode: 1}}}"
		exec    = "readinessProbe: {exec: {command: [x]}}"
		gate    = "readinessGates: [{conditionType: x}], "
	)
	for _, tc := range []struct{ name, spec, app, conditions, states, want, failure string }{
		{name: "no probe", states: ready + unready, want: "0 pending"},
		{name: "HTTP", app: "readinessProbe: {httpGet: {port: 80}}", states: runs + unready, want: "1 pending"},
		{name: "fwatchdog", app: "readinessProbe: {httpGet: {path: /_/ready, port: 80}}", states: runs + unready, want: "1 pending"},
		{name: "exec", app: exec, states: runs + unready},
		{name: "exec has passed", app: exec, states: ready + unready, want: "0 pending"},
		{name: "no image", states: ready + noImage, want: "0 pending", failure: "ImagePullBackOff"},
		{name: "crashed", states: ready + crashed, want: "0 pending", failure: "CrashLoopBackOff"},
		{name: "the application does not run", states: unready},
		{name: "closed gate", spec: gate, states: ready + unready},
		{name: "open gate", spec: gate, conditions: "{type: x, status: 'True'}", states: ready + unready, want: "0 pending"},
		{name: "lost node", states: ready + "{name: weir-observer, ready: true, state: {running: {}}}"},
	} {
		_, p := readPod(podFrom(t, tc.spec+"containers: [{name: a, "+tc.app+"}, "+sidecar+"]", "conditions: ["+tc.conditions+"], containerStatuses: ["+tc.states+"]"))
		got := "" // it waits for the kubelet
		if c := p.info.Checks; c != nil && c.Sufficient {
			got = fmt.Sprint(len(c.Pending), " pending")
		}
		if failure, _, _ := strings.Cut(p.info.Observer.Failure, ";"); got != tc.want || failure != tc.failure {
			t.Errorf("%s: %q, want %q; %+v", tc.name, got, tc.want, p.info.Observer)
		}
		if p.info.Failure+p.info.Reason+p.info.UID != "" || p.info.Observer.BesideWatchdog != (tc.name == "fwatchdog") {
			t.Errorf("%s: the observer is taken for the application: %+v", tc.name, p.info)
		}
	}
}

func TestObserverIsNotTheFunction(t *testing.T) {
	// The name of this application is that of a sidecar.
	const app = "{name: nginx, image: nginx, ports: [{containerPort: 8081}]}"
	for _, containers := range []string{app + ", " + sidecar, sidecar + ", " + app} {
		pod := podFrom(t, "containers: ["+containers+"]", "")
		d := deployment("ns", "f", "u", map[string]string{"app": "f"}, marked)
		d.Spec.Template.Spec = pod.Spec
		parsed := readDeployment(d)
		_, p := readPod(pod)
		p.choose(parsed.workload.rule)
		if image := parsed.workload.details.info.Image; p.container.Value() != "nginx" || p.port != 8081 || image != "nginx" {
			t.Errorf("container %s, port %d, image %s", p.container.Value(), p.port, image)
		}
		if parsed.template.port = 80; !parsed.template.accepts(8081) || parsed.template.accepts(9781) {
			t.Errorf("the port of metrics is %d", parsed.template.metricsPort)
		}
	}
	pod := podFrom(t, "containers: [{name: a, env: [{name: fprocess, value: cat}]}, "+sidecar+"]", "")
	if template := templateOf(&corev1.PodTemplateSpec{Spec: pod.Spec}, &function.Spec{}); template.accepts(8081) {
		t.Error("a scrape of fwatchdog would wake the function")
	}
}

func TestObserverNotices(t *testing.T) {
	for _, tc := range []struct {
		app, scaleBy  string
		hpa, recreate bool
		want          string
	}{
		{app: preStop, scaleBy: "rps"},
		{app: preStop, scaleBy: "rps", recreate: true, want: "Deployment f WriterStopsLate"},
		{scaleBy: "rps", recreate: true},
		{scaleBy: "rps", want: "Deployment f NoPreStopHook"},
		{app: "env: [{name: fprocess, value: cat}]", scaleBy: "rps"},
		{app: preStop, scaleBy: "cpu", want: "Deployment f HPANeeded"},
		{app: preStop, scaleBy: "cpu", hpa: true},
	} {
		v, f, owner := newTestView("ns")
		listAll(v, "ns")
		if tc.hpa {
			v.putHPA(objectName{"ns", "h"}, workloadKey{deployments, "f"})
		}
		app, ref := map[string]string{"app": "f"}, function.Ref{Name: "f", Namespace: "ns"}
		d := deployment("ns", "f", "u", app, settings("weir/type", tc.scaleBy, "weir/zero", "true"))
		d.Spec.Template.Spec = podFrom(t, "containers: [{name: a, "+tc.app+"}, "+sidecar+"]", "").Spec
		if tc.recreate {
			d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
		}
		v.putWorkload(readDeployment(d))
		// An old pod with fwatchdog must not cause GraceTooShort or ProbeTooSlow for this template.
		v.putPod(readPod(livePod("ns", "old", "1", app, workloadKey{})))
		f.Get(ref).Pods()[0].Update(fleet.Status{Kind: fleet.Watchdog})
		v.setServices([]string{"ns"}, map[function.Ref]serviceResult{ref: {ports: []function.ServicePort{{Listen: 10000}}}})
		if got := strings.Join(owner.all, ", "); got != tc.want {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestWatchdogOfOneWriterMustNotWait(t *testing.T) {
	for env, want := range map[string]bool{"": true, "{name: healthcheck_interval, value: '0'}": false} {
		v, f, owner := newTestView("ns")
		listAll(v, "ns")
		app, ref := map[string]string{"app": "f"}, function.Ref{Name: "f", Namespace: "ns"}
		d := deployment("ns", "f", "u", app, settings("weir/zero", "true"))
		d.Spec.Strategy.Type, d.Spec.Template.Spec = appsv1.RecreateDeploymentStrategyType, podFrom(t, "containers: [{name: a, env: ["+env+"]}]", "").Spec
		v.putWorkload(readDeployment(d))
		v.putPod(readPod(livePod("ns", "p", "1", app, workloadKey{})))
		f.Get(ref).Pods()[0].Update(fleet.Status{Kind: fleet.Watchdog})
		v.setServices([]string{"ns"}, map[function.Ref]serviceResult{ref: {ports: []function.ServicePort{{Listen: 10000}}}})
		if got := strings.Join(owner.all, ", "); strings.Contains(got, "WriterStopsLate") != want || strings.Contains(got, "ProbeTooSlow") {
			t.Errorf("%s: %q", env, got)
		}
	}
}

func TestObserverInCluster(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, deployments)
	const redis = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: f, annotations: {weir/type: cpu, weir/max: "3"}}, spec: {selector: {matchLabels: {app: f}},
  template: {metadata: {labels: {app: f}}, spec: {containers: [{name: redis, image: redis, ports: [{containerPort: 6379}], livenessProbe: {exec: {command: [x]}}}]}}}}`
	injected, _, err := inject.Run([]inject.Input{{Name: "redis", Open: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(redis)), nil }}},
		inject.Options{Image: "example.test/fwatchdog:1"})
	must(t, err)
	var d appsv1.Deployment
	must(t, yaml.UnmarshalStrict([]byte(injected), &d))
	_, err = p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &d, metav1.CreateOptions{})
	must(t, err)
	l := p.start(t).waitSynced(t)
	var fn *function.Function
	eventually(t, "a pod with an address", func() bool {
		if e := l.fleet.Get(p.ref("f")); e != nil {
			fn = e.Function()
		}
		return fn != nil && slices.ContainsFunc(fn.Pods, func(p function.Pod) bool { return p.Addr != "" })
	})
	pod := fn.Pods[0]
	addr := netip.MustParseAddrPort(pod.Addr)
	if o := pod.Observer; !fn.Observed || addr.Port() != 6379 || o == nil || !o.ApplicationRuns || fmt.Sprint(o.Probes) != "[{exec 0 10 1 0}]" {
		t.Errorf("%+v, %+v", pod, o)
	}
	if known, unknown := l.PodAt(addr.Addr()), l.PodAt(netip.IPv6Loopback()); known != pod.Name+"."+p.namespace || unknown != "" {
		t.Errorf("PodAt: %q and %q", known, unknown)
	}
	eventually(t, "an Event", func() bool { return len(p.events(t, "HPANeeded")) == 1 })
	if warnings := p.events(t, "NoPreStopHook"); len(warnings) > 0 {
		t.Error(warnings)
	}
}

func TestObserverThatAwaitsListener(t *testing.T) {
	for path, want := range map[string]bool{"/_/ready": false, "/_/ready?await=listener": true} {
		p := podFrom(t, "containers: [{name: app}, {name: weir-observer, readinessProbe: {httpGet: {path: '"+path+"', port: 9781}}}]", "")
		if got := observerOf(p).Awaits; got != want {
			t.Errorf("%s: %t", path, got)
		}
	}
}
