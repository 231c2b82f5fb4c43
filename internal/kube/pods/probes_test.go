package pods

import (
	"fmt"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestPendingChecks(t *testing.T) {
	const (
		running = "{name: a, state: {running: {}}}"
		get     = "{httpGet: {path: /ok, port: 80}}"
		own     = "{httpGet: {path: /_/ready, port: 8080}}"
		exec    = "{exec: {command: [x]}}"
		awaited = "awaits the readinessProbe of container a"
	)
	app := func(fields string) string { return "containers: [{name: a, " + fields + "}]" }
	for _, tc := range []struct{ name, spec, status, want string }{
		{"no probe", app(""), running, ""},
		{"HTTP", app("ports: [{name: admin, containerPort: 90}], readinessProbe: {timeoutSeconds: 3, initialDelaySeconds: 9, " +
			"httpGet: {scheme: HTTPS, path: '/ok?a', port: admin, httpHeaders: [{name: A, value: b}]}}"), running, "https:90/ok?a A: b\n3s, sufficient"},
		{"TCP", app("readinessProbe: {tcpSocket: {port: 80}}"), running, ":80 1s, sufficient"},
		{"TCP with a delay", app("readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 9}"), running, ":80 1s"},
		{"not running", app("readinessProbe: " + get), "", "http:80/ok 1s"},
		{"gate", "readinessGates: [{conditionType: x}], " + app("readinessProbe: "+get), running, "http:80/ok 1s"},
		{"exec", app("readinessProbe: " + exec), running, awaited},
		{"exec has passed", app("readinessProbe: " + exec), "{name: a, ready: true}", ""},
		{"gRPC", app("readinessProbe: {grpc: {port: 80}}"), running, awaited},
		{"HTTP host", app("readinessProbe: {httpGet: {host: db.test, port: 80}}"), running, awaited},
		{"TCP host", app("readinessProbe: {tcpSocket: {host: db.test, port: 80}}"), running, awaited},
		{"unknown port", app("readinessProbe: {tcpSocket: {port: x}}"), running, awaited},
		{"several successes", app("readinessProbe: {tcpSocket: {port: 80}, successThreshold: 2}"), running, awaited},
		{"fwatchdog's own", app("startupProbe: {httpGet: {path: /_/health, port: 8080}}, readinessProbe: " + own), running, ""},
		{"fwatchdog's own behind Istio", "containers: [{name: a, readinessProbe: {httpGet: {path: /app-health/a/readyz, port: 15020}}}, " +
			`{name: istio-proxy, env: [{name: ISTIO_KUBE_APP_PROBERS, value: '{"/app-health/a/readyz":{"httpGet":{"path":"/_/ready","port":8080}}}'}]}]`, running, ""},
		{"startup", app("startupProbe: {tcpSocket: {port: 81}}, readinessProbe: " + get), running, ":81 1s, http:80/ok 1s, sufficient"},
		{"startup has passed", app("startupProbe: " + exec + ", readinessProbe: " + get), "{name: a, started: true, state: {running: {}}}", "http:80/ok 1s, sufficient"},
		{"sidecars", "initContainers: [{name: once}, {name: b, restartPolicy: Always, readinessProbe: {tcpSocket: {port: 81}}}], " +
			"containers: [{name: a, readinessProbe: " + own + "}, {name: c, readinessProbe: " + get + "}]", running, ":81 1s, http:80/ok 1s"},
	} {
		pod := podtest.FromYAML(t, tc.spec, "containerStatuses: ["+tc.status+"]")
		var got []string
		if p := Read(pod); p.Info.Checks != nil {
			for _, c := range p.Info.Checks.Pending {
				got = append(got, fmt.Sprintf("%s:%d%s %s%v", c.Scheme, c.Port, c.Path, c.Header, c.Timeout))
			}
			if name := p.Info.Checks.Awaited; name != "" {
				got = append(got, "awaits "+name)
			}
			if p.Info.Checks.Sufficient {
				got = append(got, "sufficient")
			}
		}
		if got := strings.Join(got, ", "); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}
