package services

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestChooseServices(t *testing.T) {
	const otherProblem = "weir cannot accept connections to the Service other: "
	local := corev1.ServiceInternalTrafficPolicyLocal
	plain := func(name string, selector map[string]string, change ...func(*corev1.ServiceSpec)) *Service {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeClusterIP, ClusterIP: "192.0.2.1", Selector: selector, Ports: []corev1.ServicePort{{Port: 80}},
		}}
		for _, f := range change {
			f(&s.Spec)
		}
		return Read(s)
	}
	f, g, all := map[string]string{"app": "f"}, map[string]string{"app": "g"}, map[string]string{"release": "test"}
	for _, c := range []struct {
		setting  string
		services []*Service
		want     string // the chosen Services, or the problem
		recent   bool
	}{
		{setting: "auto", recent: true},
		{setting: "other", recent: true},
		{setting: "auto", services: []*Service{plain("f", f)}, want: "f", recent: true},
		{"", []*Service{plain("f", f)}, "", false},
		{"none", []*Service{plain("f", f)}, "", false},
		{"auto", []*Service{plain("f", f), plain("g", g)}, "f", false},
		{"auto", []*Service{plain("f", f), plain("also", f), plain("wide", all)}, "also f", false},
		{"auto", []*Service{plain("f", map[string]string{"app": "f", "release": "test"})}, "f", false},
		{"auto", []*Service{plain("f", map[string]string{"app": "f", "release": "no"})}, "there is no Service that selects the function's pods", false},
		{"auto", []*Service{plain("other", all)}, otherProblem + "it selects the pods of several workloads: f, g", false},
		{"auto", []*Service{plain("other", f, func(s *corev1.ServiceSpec) { s.ClusterIP = "None" })}, otherProblem + "it is headless, so clients connect to the addresses of pods", false},
		{"auto", []*Service{plain("other", f, func(s *corev1.ServiceSpec) { s.InternalTrafficPolicy = &local })}, otherProblem + "its internalTrafficPolicy is Local, so only clients on the nodes of weir could reach it", false},
		{"auto", []*Service{plain("other", f, func(s *corev1.ServiceSpec) {
			s.Type, s.ExternalTrafficPolicy = corev1.ServiceTypeLoadBalancer, corev1.ServiceExternalTrafficPolicyLocal
		})}, otherProblem + "its externalTrafficPolicy is Local, so clients could reach it only through the nodes of weir", false},
		{"auto", []*Service{plain("other", f, func(s *corev1.ServiceSpec) { s.Ports[0].Protocol = corev1.ProtocolUDP })}, otherProblem + "it has no TCP port", false},
		{"other", []*Service{plain("f", f), plain("other", f)}, "other", false},
		{"other", []*Service{plain("f", f)}, "there is no Service other", false},
		{"other", []*Service{plain("f", f), plain("other", g)}, "the Service other does not select the function's pods", false},
		{"other", []*Service{plain("other", nil)}, otherProblem + "it has no selector", false},
		{"other", []*Service{plain("other", nil, func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeExternalName })}, otherProblem + "its type is ExternalName", false},
	} {
		fn := &Workload{PodTemplate: PodTemplate{Labels: map[string]string{"app": "f", "release": "test"}}, Name: "f", Setting: c.setting, Explicit: true, Recent: c.recent}
		other := &Workload{PodTemplate: PodTemplate{Labels: map[string]string{"app": "g", "release": "test"}}, Name: "g"}
		byName := map[string]*Service{}
		for _, s := range c.services {
			byName[s.Name.Name] = s
		}
		got := ""
		if result := chooseServices(byName, []*Workload{fn, other})[fn]; result != nil {
			got = result.problem
			for _, s := range result.services {
				got += " " + s.Name.Name
			}
		}
		if strings.TrimSpace(got) != c.want {
			t.Errorf("%s of %v: %q, want %q", c.setting, slices.Collect(func(yield func(string) bool) {
				for name := range byName {
					yield(name)
				}
			}), got, c.want)
		}
	}
}

func TestServiceProtocol(t *testing.T) {
	text := func(s string) *string { return &s }
	for _, c := range []struct {
		port corev1.ServicePort
		http bool
	}{
		{corev1.ServicePort{}, true},
		{corev1.ServicePort{Name: "http"}, true},
		{corev1.ServicePort{Name: "api"}, true},
		{corev1.ServicePort{Name: "https"}, false},
		{corev1.ServicePort{Name: "tcp-redis"}, false},
		{corev1.ServicePort{Name: "https", AppProtocol: text("http")}, true},
		{corev1.ServicePort{AppProtocol: text("kubernetes.io/h2c")}, true},
		{corev1.ServicePort{AppProtocol: text("kubernetes.io/wss")}, false},
		{corev1.ServicePort{AppProtocol: text("redis")}, false},
	} {
		if got := isHTTP(&c.port); got != c.http {
			t.Errorf("%+v: HTTP %t, want %t", c.port, got, c.http)
		}
	}
}

func TestUndeclaredProtocol(t *testing.T) {
	http := "http"
	for want, ports := range map[bool][]corev1.ServicePort{
		true:  {{Port: 6379}, {Name: "redis", Port: 6379}, {Name: "api", Port: 8080}},
		false: {{Port: 80}, {Name: "grpc-api"}, {Name: "tcp-redis"}, {Name: "api", AppProtocol: &http}},
	} {
		for _, p := range ports {
			if isHTTPGuessed(&p) != want {
				t.Errorf("%+v: undeclared %t", p, !want)
			}
		}
	}
}
