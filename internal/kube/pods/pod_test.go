package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestMaxInflight(t *testing.T) {
	for text, want := range map[string]int{"": 0, "5": 5, "0": 0, "-1": 0, "auto": 0, "5 ": 0} {
		p := Read(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Env: []corev1.EnvVar{{Name: "max_inflight", Value: "9"}, {Name: "max_inflight", Value: text}}},
			{Env: []corev1.EnvVar{{Name: "max_inflight", Value: "7"}}},
		}}})
		if p.Info.MaxInflight != want {
			t.Errorf("%q: %d, want %d", text, p.Info.MaxInflight, want)
		}
	}
}

func TestCPULimitOfPodCountsForContainerWithoutOne(t *testing.T) {
	limit := func(cpu string) *corev1.ResourceRequirements {
		return &corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}}
	}
	for name, c := range map[string]struct {
		pod       *corev1.ResourceRequirements
		container corev1.ResourceRequirements
		want      int
	}{
		"neither":            {want: 0},
		"container":          {container: *limit("2"), want: 2},
		"pod":                {pod: limit("2500m"), want: 3},
		"both":               {pod: limit("4"), container: *limit("1"), want: 1},
		"pod without limits": {pod: &corev1.ResourceRequirements{}, want: 0},
	} {
		p := Read(&corev1.Pod{Spec: corev1.PodSpec{Resources: c.pod, Containers: []corev1.Container{{Resources: c.container}}}})
		if p.Info.Processors != c.want {
			t.Errorf("%s: %d processors, want %d", name, p.Info.Processors, c.want)
		}
	}
}

func port(name string, n int32) corev1.ContainerPort {
	return corev1.ContainerPort{Name: name, ContainerPort: n}
}

func TestPodAddress(t *testing.T) {
	udp := corev1.ContainerPort{Name: "http", ContainerPort: 53, Protocol: corev1.ProtocolUDP}
	for _, c := range []struct {
		name          string
		ip            string
		containers    []corev1.Container
		annotations   map[string]string
		spec          function.Spec
		addr, metrics string
	}{
		{"no port", "198.51.100.7", []corev1.Container{podtest.Container("f")}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"no containers", "198.51.100.7", nil, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"no address yet", "", []corev1.Container{podtest.Container("f", port("http", 80))}, nil, function.Spec{}, "", ""},
		{"the only one", "198.51.100.7", []corev1.Container{podtest.Container("f", port("", 5000))}, nil, function.Spec{}, "198.51.100.7:5000", "198.51.100.7:8081"},
		{"the only one is no TCP port", "198.51.100.7", []corev1.Container{podtest.Container("f", udp)}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"named http", "198.51.100.7", []corev1.Container{podtest.Container("f", port("admin", 9), port("http", 8082))}, nil, function.Spec{}, "198.51.100.7:8082", "198.51.100.7:8081"},
		{"two without the name", "198.51.100.7", []corev1.Container{podtest.Container("f", port("a", 1), port("b", 2))}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"the first container's before a sidecar's", "198.51.100.7", []corev1.Container{podtest.Container("f", port("http", 81)), podtest.Container("proxy", port("http", 15001))}, nil, function.Spec{}, "198.51.100.7:81", "198.51.100.7:8081"},
		{"a sidecar's that is named", "198.51.100.7", []corev1.Container{podtest.Container("f"), podtest.Container("front", port("http", 82))}, nil, function.Spec{}, "198.51.100.7:82", "198.51.100.7:8081"},
		{"the default container's", "198.51.100.7", []corev1.Container{podtest.Container("proxy", port("", 15001)), podtest.Container("f", port("", 83))}, map[string]string{defaultContainerKey: "f"}, function.Spec{}, "198.51.100.7:83", "198.51.100.7:8081"},
		{"asked for", "198.51.100.7", []corev1.Container{podtest.Container("f", port("http", 84))}, nil, function.Spec{Port: 85, MetricsPort: 86}, "198.51.100.7:85", "198.51.100.7:86"},
		{"IPv6", "2001:db8::7", []corev1.Container{podtest.Container("f", port("http", 84))}, nil, function.Spec{}, "[2001:db8::7]:84", "[2001:db8::7]:8081"},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: c.annotations}, Spec: corev1.PodSpec{Containers: c.containers}, Status: corev1.PodStatus{PodIP: c.ip}}
		kept := Read(p)
		for range 2 { // the second call uses the cached addresses
			if got := kept.WithAddresses(&c.spec); got.Addr != c.addr || got.MetricsAddr != c.metrics {
				t.Errorf("%s: %q and %q, expected %q and %q", c.name, got.Addr, got.MetricsAddr, c.addr, c.metrics)
			}
		}
		other := function.Spec{Port: 1, MetricsPort: 2}
		if got := kept.WithAddresses(&other); c.ip != "" && (got.Addr == c.addr || got.MetricsAddr == c.metrics) {
			t.Errorf("%s: still %q and %q with other ports in the settings", c.name, got.Addr, got.MetricsAddr)
		}
	}
}
