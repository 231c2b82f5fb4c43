package pods

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestObserverOf(t *testing.T) {
	with := func(containers string) string { return "containers: [" + containers + ", " + podtest.Observer + "]" }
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
		if p := Read(podtest.FromYAML(t, tc.spec, "")); p.Info.Observer != nil {
			got = fmt.Sprint(p.Info.Observer.Port, p.Info.Observer.Probes, p.Info.Observer.MeshPorts)
		}
		if got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestObserverPorts(t *testing.T) {
	const probe = "readinessProbe: {exec: {command: [x]}}"
	service := func(name string, port int) PortSelectionRule {
		return PortSelectionRule{Targets: []ServicePort{{Name: name, Target: intstr.FromInt32(int32(port)), Undeclared: name == ""}}}
	}
	for _, tc := range []struct {
		name, containers string
		rule             PortSelectionRule
		want             string // the port to wait for, and the HTTP ports
	}{
		{name: "a worker", containers: "{name: a}", want: "0 []"},
		{name: "declared", containers: "{name: a, ports: [{name: grpc-api, containerPort: 90}]}", want: "90 [90]"},
		{name: "with a probe", containers: "{name: a, ports: [{containerPort: 90}], " + probe + "}", want: "0 []"},
		{name: "a setting", containers: "{name: a}", rule: PortSelectionRule{fixed: 91}, want: "91 []"},
		{name: "a Service", containers: "{name: a}", rule: service("", 92), want: "92 []"},
		{name: "a Service for HTTP", containers: "{name: a}", rule: service("http", 92), want: "92 [92]"},
		{name: "only the exporter has a probe", containers: "{name: a}, {name: exporter, ports: [{name: metrics, containerPort: 9113}], " + probe + "}",
			rule: service("", 92), want: "92 []"},
	} {
		p := Read(podtest.FromYAML(t, "containers: ["+tc.containers+", "+podtest.Observer+"]", ""))
		p.ApplyPortRule(&tc.rule)
		if got := fmt.Sprint(p.Info.Observer.AwaitPort, p.Info.Observer.HTTPPorts); got != tc.want {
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
		p := Read(podtest.FromYAML(t, tc.spec+"containers: [{name: a, "+tc.app+"}, "+podtest.Observer+"]", "conditions: ["+tc.conditions+"], containerStatuses: ["+tc.states+"]"))
		got := "" // it waits for the kubelet
		if c := p.Info.Checks; c != nil && c.Sufficient {
			got = fmt.Sprint(len(c.Pending), " pending")
		}
		if failure, _, _ := strings.Cut(p.Info.Observer.Failure, ";"); got != tc.want || failure != tc.failure {
			t.Errorf("%s: %q, want %q; %+v", tc.name, got, tc.want, p.Info.Observer)
		}
		if p.Info.Failure+p.Info.Reason+p.Info.UID != "" || p.Info.Observer.BesideWatchdog != (tc.name == "fwatchdog") {
			t.Errorf("%s: the observer is taken for the application: %+v", tc.name, p.Info)
		}
	}
}

func TestObserverThatAwaitsListener(t *testing.T) {
	for path, want := range map[string]bool{"/_/ready": false, "/_/ready?await=listener": true} {
		p := podtest.FromYAML(t, "containers: [{name: app}, {name: weir-observer, readinessProbe: {httpGet: {path: '"+path+"', port: 9781}}}]", "")
		if got := observerOf(p).Awaits; got != want {
			t.Errorf("%s: %t", path, got)
		}
	}
}
