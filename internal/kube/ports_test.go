package kube

import (
	"net"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/kube/services"
)

// TestPortFromService: the port follows the Service, also in a weir that writes no EndpointSlices.
//
//test:slow
func TestPortFromService(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	selector, pods := template("f")
	pods.Spec = podSpec(t, `{containers: [{name: app, image: a}], initContainers: [{name: login, image: b, restartPolicy: Always, ports: [{name: front, containerPort: 4180}]}]}`)
	_, err := p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "f", Annotations: settings()}, Spec: appsv1.DeploymentSpec{Selector: selector, Template: pods},
	}, metav1.CreateOptions{})
	must(t, err)
	svc := p.createService(t, "web", "f", corev1.ServicePort{Port: 80, TargetPort: intstr.FromInt32(3000)})
	l := p.start(t).waitSynced(t)
	await := func(want string) {
		t.Helper()
		eventually(t, "port "+want, func() bool { return portOfPod(l.function(t, p.ref("f"))) == want })
	}
	await("3000")
	services := p.admin.CoreV1().Services(p.namespace)
	svc.Spec.Ports[0].TargetPort = intstr.FromString("front")
	_, err = services.Update(t.Context(), svc, metav1.UpdateOptions{})
	must(t, err)
	await("4180")
	must(t, services.Delete(t.Context(), "web", metav1.DeleteOptions{}))
	await("8080")
}

func podSpec(t *testing.T, text string) (spec corev1.PodSpec) {
	t.Helper()
	must(t, yaml.UnmarshalStrict([]byte(text), &spec))
	return spec
}

func portOfPod(fn *function.Function) (port string) {
	if len(fn.Pods) == 1 {
		_, port, _ = net.SplitHostPort(fn.Pods[0].Addr)
	}
	return port
}

// publishedPod returns the only pod of a function f with this template and these ports of a Service.
func publishedPod(t *testing.T, annotations map[string]string, template, running corev1.PodSpec, status corev1.PodStatus, ports string) (function.Pod, *pod) {
	t.Helper()
	v, f, _ := newTestCache("ns")
	listAll(v, "ns")
	app := map[string]string{"app": "f"}
	d := deployment("ns", "f", "u", app, annotations)
	d.Spec.Template.Labels, d.Spec.Template.Spec = app, template
	v.putWorkload(readDeployment(d))
	p := livePod("ns", "p", "p", app, workloadKey{})
	status.PodIP = p.Status.PodIP
	p.Spec, p.Status = running, status
	_, kept := readPod(p)
	v.putPod("ns", kept)
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web"}, Spec: corev1.ServiceSpec{Selector: app}}
	must(t, yaml.UnmarshalStrict([]byte("["+ports+"]"), &svc.Spec.Ports))
	v.putService(services.Read(svc))
	return f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().Pods[0], kept
}

func TestPortAndContainer(t *testing.T) {
	const (
		bare    = `{name: app}`
		only    = `{name: app, ports: [{containerPort: 3000}]}`
		named   = `{name: app, ports: [{name: http, containerPort: 3000}]}`
		two     = `{name: app, ports: [{containerPort: 5000}, {containerPort: 9090}]}`
		linkerd = `{name: linkerd-proxy, ports: [{containerPort: 4143}, {containerPort: 4191}]}`
		login   = `{name: login, restartPolicy: Always, ports: [{name: http, containerPort: 4180}]}`
	)
	for _, c := range []struct {
		name, containers, init, injected, service, port string
		slimFaas                                        bool
	}{
		{name: "no ports", containers: bare, service: `{port: 80, targetPort: 3000}`, port: "3000"},
		{name: "no targetPort", containers: bare, service: `{port: 3000}`, port: "3000"},
		{name: "TCP", containers: bare, service: `{name: tcp, port: 6379}`, port: "6379"},
		{name: "one of two", containers: two, service: `{port: 80, targetPort: 9090}`, port: "9090"},
		{name: "http first", containers: bare, service: `{name: grpc, port: 9000}, {name: http, port: 3000}`, port: "3000"},
		{name: "only metrics declared", containers: `{name: app, ports: [{name: metrics, containerPort: 9090}]}`,
			service: `{name: m, port: 9090}, {name: api, port: 3000}`, port: "3000"},
		{name: "an exporter first", containers: bare, service: `{name: exporter, port: 9100}, {name: api, port: 3000}`, port: "3000"},
		{name: "only an exporter", containers: bare, service: `{name: exporter, port: 9100}`, port: "9100"},
		{name: "an application called exporter", containers: bare, service: `{name: pdf-exporter, port: 3000}, {name: stats, port: 9100}`, port: "3000"},
		{name: "a proxy in front", containers: named + `, {name: auth-proxy, ports: [{name: front, containerPort: 4180}]}`,
			service: `{port: 80, targetPort: front}`, port: "4180"},
		{name: "a sidecar first", containers: `{name: cache, ports: [{containerPort: 6379}]}, ` + only, service: `{port: 80, targetPort: 3000}`, port: "3000"},
		{name: "a sidecar first, also in the Service", containers: `{name: cache, ports: [{containerPort: 6379}]}, ` + only,
			service: `{name: redis, port: 6379}, {name: http, port: 80, targetPort: 3000}`, port: "3000"},
		{name: "a sidecar first, no Service", containers: linkerd + "," + only, port: "3000"},
		{name: "injected", containers: only, injected: `{name: mesh, ports: [{containerPort: 4143}]}`, port: "3000"},
		{name: "native", containers: only, init: login, port: "4180"},
		{name: "SlimFaas", containers: two, slimFaas: true, port: "5000"},

		// These work without the Service.
		{name: "a Service for metrics", containers: bare, service: `{name: http-metrics, port: 9090}`, port: "8080"},
		{name: "a Service for another port", containers: named, service: `{name: other, port: 9000}`, port: "3000"},
		{name: "a Service with both", containers: only, service: `{name: http, port: 9000}, {name: b, port: 3000}`, port: "3000"},
		{name: "a wrong Service", containers: only, service: `{port: 80}`, port: "3000"},
		{name: "an unknown name", containers: only, service: `{port: 80, targetPort: none}`, port: "3000"},
		{name: "UDP", containers: bare, service: `{port: 53, protocol: UDP}`, port: "8080"},
		{name: "probed", containers: `{name: app, readinessProbe: {tcpSocket: {port: 8080}}}`, service: `{port: 9000}`, port: "8080"},
		{name: "an exporter", containers: bare + `, {name: stats, ports: [{containerPort: 9113}]}`, port: "8080"},
		{name: "a proxy first", containers: `{name: proxy, ports: [{containerPort: 4180}]}, ` + only, port: "4180"},
		{name: "a native log shipper", containers: only, init: `{name: fluent-bit, restartPolicy: Always, ports: [{name: http, containerPort: 2020}]}`, port: "3000"},
		{name: "an init container", containers: only, init: `{name: setup, ports: [{name: http, containerPort: 1}]}`, port: "3000"},
		{name: "two ports", containers: two, port: "8080"},
		{name: "SlimFaas with 8080", containers: `{name: app, ports: [{containerPort: 5000}, {containerPort: 8080}]}`, slimFaas: true, port: "8080"},
	} {
		template := podSpec(t, "{containers: ["+c.containers+"], initContainers: ["+c.init+"]}")
		running := template
		running.Containers = append(podSpec(t, "{containers: ["+c.injected+"]}").Containers, template.Containers...)
		annotations := marked
		if c.slimFaas {
			annotations = map[string]string{"SlimFaas/Function": "true"}
		}
		got, kept := publishedPod(t, annotations, template, running, corev1.PodStatus{}, c.service)
		if got.Addr != "198.51.100.1:"+c.port || kept.ContainerName() != "app" {
			t.Errorf("%s: %s in %s, expected port %s in app", c.name, got.Addr, kept.ContainerName(), c.port)
		}
	}
}

func TestStateOfTheRightContainer(t *testing.T) {
	template := podSpec(t, `{containers: [{name: app, env: [{name: max_inflight, value: "4"}]}]}`)
	running := podSpec(t, `{containers: [{name: mesh}, {name: app, env: [{name: max_inflight, value: "4"}]}], initContainers: [{name: login, restartPolicy: Always}]}`)
	crash := func(name string) []corev1.ContainerStatus {
		return []corev1.ContainerStatus{podtest.Waiting(name, "CrashLoopBackOff", "back-off")}
	}
	for want, status := range map[string]corev1.PodStatus{
		"back-off":                  {ContainerStatuses: append(crash("mesh"), crash("app")...)},
		"container mesh: back-off":  {ContainerStatuses: crash("mesh")},
		"container login: back-off": {InitContainerStatuses: crash("login")},
	} {
		if got, _ := publishedPod(t, marked, template, running, status, ""); got.MaxInflight != 4 || got.Reason != "CrashLoopBackOff" || got.Message != want {
			t.Errorf("%+v, expected max_inflight 4 and %q", got, want)
		}
	}
}

func TestGuessedPortIsReported(t *testing.T) {
	for ports, want := range map[string]bool{
		`ports: [{containerPort: 5000}, {containerPort: 9090}]`: true,
		`readinessProbe: {httpGet: {port: 3000}}`:               true,
		`ports: [{containerPort: 5000}, {containerPort: 8080}]`: false,
		`ports: [{containerPort: 5000}]`:                        false,
		`readinessProbe: {httpGet: {port: 8081}}`:               false,
		`ports: []`: false,
	} {
		v, _, sent := newTestCache("ns")
		listAll(v, "ns")
		d := deployment("ns", "f", "u", map[string]string{"app": "f"}, marked)
		d.Spec.Template.Spec = podSpec(t, "{containers: [{name: app, "+ports+"}]}")
		v.putWorkload(readDeployment(d))
		if got := slices.Contains(sent.all, "Deployment f PortGuessed"); got != want {
			t.Errorf("%s: Events %v", ports, sent.all)
		}
	}
}
