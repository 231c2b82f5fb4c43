package pods

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestRequestsGoThroughLoginSidecar(t *testing.T) {
	const (
		app   = "{name: app, ports: [{name: http, containerPort: 8080}], readinessProbe: {httpGet: {path: /_/ready, port: http}}}"
		login = "{name: oauth2-proxy, ports: [{containerPort: 4180}]}"
	)
	to := func(name string, port int32) ServicePort {
		return ServicePort{Name: name, Target: intstr.FromInt32(port)}
	}
	for name, row := range map[string]struct {
		sidecar string
		targets []ServicePort
		port    int
	}{
		"usual":          {login, []ServicePort{to("", 4180)}, 4180},
		"both published": {login, []ServicePort{to("http", 8080), to("proxy", 4180)}, 8080},
		"other sidecar":  {"{name: files, ports: [{containerPort: 4180}]}", []ServicePort{to("files", 4180)}, 8080},
	} {
		p := Read(podtest.FromYAML(t, "containers: ["+app+", "+row.sidecar+"]", ""))
		p.ApplyPortRule(&PortSelectionRule{workload: "app", firstContainer: "app", Targets: row.targets})
		if p.port != row.port || p.Info.WatchdogBehindProxy != (row.port != 8080) {
			t.Errorf("%s: port %d, want %d; behind a proxy: %t", name, p.port, row.port, p.Info.WatchdogBehindProxy)
		}
	}
}
