package kube

import (
	"reflect"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
)

func TestReadWorkload(t *testing.T) {
	replicas, yes := int32(3), true
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "f", UID: "u", ResourceVersion: "12", Generation: 4,
			Annotations: map[string]string{"weir/max": "7", corev1.LastAppliedConfigAnnotation: "long", "both": "object"},
			Labels:      map[string]string{"team": "a"},
		},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas,
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "f"}},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{
					Labels:      map[string]string{"app": "f", "faas_function": "f"},
					Annotations: map[string]string{"both": "template", "topic": "t", deletionCostKey: "-5"},
				},
				Spec: corev1.PodSpec{
					NodeSelector: map[string]string{"b": "2", "a": "1"},
					Volumes: []corev1.Volume{
						{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "key"}}},
						{VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
							{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "api"}}}, {},
							{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "key"}}},
						}}}},
					},
					Containers: []corev1.Container{{
						Name: "f", Image: "img:1",
						Env: []corev1.EnvVar{
							{Name: "fprocess", Value: "cat"}, {Name: "mode", Value: "http"},
							{Name: "password", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{Key: "k"}}},
						},
						Resources: corev1.ResourceRequirements{
							Limits:   corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi"), corev1.ResourceCPU: resource.MustParse("500m")},
							Requests: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("1")},
						},
						SecurityContext: &corev1.SecurityContext{ReadOnlyRootFilesystem: &yes},
					}},
				},
			},
		},
	}
	w := readDeployment(d).workload
	if w == nil {
		t.Fatal("not a function")
	}
	if w.replicas != 3 || w.details.deletionCost != "-5" || w.details.spec.Max != 7 || w.details.spec.Type != function.RPS {
		t.Errorf("replicas %d, cost %q, spec %+v", w.replicas, w.details.deletionCost, w.details.spec)
	}
	fn := w.function(true)
	if fn.Ref != (function.Ref{Name: "f", Namespace: "ns"}) || fn.Kind != function.KindDeployment || fn.Version != "u/4" || !fn.ExternallyScaled {
		t.Errorf("function %+v", fn)
	}
	want := function.Info{
		Image: "img:1", EnvProcess: "cat", EnvVars: map[string]string{"mode": "http"},
		Constraints: []string{"a=1", "b=2"}, Secrets: []string{"api", "key"},
		Labels:      map[string]string{"team": "a", "app": "f", "faas_function": "f"},
		Annotations: map[string]string{"weir/max": "7", "both": "object", "topic": "t", deletionCostKey: "-5"},
		Limits:      &function.Resources{Memory: "128Mi", CPU: "500m"}, ReadOnly: true,
	}
	if !reflect.DeepEqual(fn.Info, want) {
		t.Errorf("info:\n%+v\nexpected\n%+v", fn.Info, want)
	}

	d.Spec.Replicas = nil
	if w := readDeployment(d).workload; w.replicas != 1 {
		t.Errorf("%d replicas without the field, expected Kubernetes' default of 1", w.replicas)
	}
	now := metav1.Now()
	d.DeletionTimestamp = &now
	if readDeployment(d).workload != nil {
		t.Error("a function although it is being deleted")
	}
	d.DeletionTimestamp, d.Spec.Template.Labels = nil, map[string]string{"app": "f"}
	if readDeployment(d).workload != nil {
		t.Error("a function without a mark")
	}
	if (&appsv1.StatefulSet{}).Spec.Replicas != nil || readStatefulSet(&appsv1.StatefulSet{}).workload != nil {
		t.Error("an empty StatefulSet is a function")
	}
}

func TestMaxInflight(t *testing.T) {
	for text, want := range map[string]int{"": 0, "5": 5, "0": 0, "-1": 0, "auto": 0, "5 ": 0} {
		_, p := readPod(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Env: []corev1.EnvVar{{Name: "max_inflight", Value: "9"}, {Name: "max_inflight", Value: text}}},
			{Env: []corev1.EnvVar{{Name: "max_inflight", Value: "7"}}},
		}}})
		if p.info.MaxInflight != want {
			t.Errorf("%q: %d, want %d", text, p.info.MaxInflight, want)
		}
	}
}

func TestHPATarget(t *testing.T) {
	h := &autoscalingv2.HorizontalPodAutoscaler{Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "f"},
	}}
	if got := hpaTarget(h); got != (workloadKey{deployments, "f"}) {
		t.Errorf("target %v", got)
	}
	now := metav1.Now()
	h.DeletionTimestamp = &now
	if got := hpaTarget(h); got != (workloadKey{}) {
		t.Errorf("target of a deleted HPA: %v", got)
	}
}

func TestShortGrace(t *testing.T) {
	seconds := func(n int64) *int64 { return &n }
	for _, c := range []struct {
		name  string
		grace *int64
		env   []corev1.EnvVar
		want  string
	}{
		{"all defaults", nil, nil, "terminationGracePeriodSeconds is 30s, but fwatchdog may drain for 40s: healthcheck_interval 5s + shutdown_timeout 30s + kill_grace 5s"},
		{"enough", seconds(60), nil, ""},
		{"just enough", seconds(40), nil, ""},
		{"no time for kill_grace", seconds(39), nil, "40s"},
		{"a long kill_grace", seconds(60), []corev1.EnvVar{{Name: "WATCHDOG_KILL_GRACE", Value: "1m"}}, "1m35s"},
		{"no kill_grace", seconds(35), []corev1.EnvVar{{Name: "kill_grace", Value: "off"}}, ""},
		{"other settings do not matter", nil, []corev1.EnvVar{{Name: "max_inflight", ValueFrom: &corev1.EnvVarSource{}}, {Name: "jwt_auth", Value: "true"}}, "40s"},
		{"a longer drain", seconds(60), []corev1.EnvVar{{Name: "write_timeout", Value: "2m"}}, "terminationGracePeriodSeconds is 1m0s, but fwatchdog may drain for 2m10s"},
		{"only exec_timeout", seconds(60), []corev1.EnvVar{{Name: "exec_timeout", Value: "10m"}}, "10m10s"},
		{"whole seconds", seconds(60), []corev1.EnvVar{{Name: "write_timeout", Value: "90"}}, "1m40s"},
		{"short by its own settings", nil, []corev1.EnvVar{{Name: "shutdown_timeout", Value: "10s"}}, ""},
		{"a short write_timeout", nil, []corev1.EnvVar{{Name: "write_timeout", Value: "3s"}}, ""},
		{"the other spelling wins", seconds(60), []corev1.EnvVar{{Name: "WATCHDOG_SHUTDOWN_TIMEOUT", Value: "90s"}, {Name: "shutdown_timeout", Value: "1s"}}, "1m40s"},
		{"empty is unset", nil, []corev1.EnvVar{{Name: "write_timeout"}}, "40s"},
		{"not to be read", nil, []corev1.EnvVar{{Name: "write_timeout", Value: "soon"}}, ""},
		{"from elsewhere", nil, []corev1.EnvVar{{Name: "shutdown_timeout", ValueFrom: &corev1.EnvVarSource{}}}, ""},
	} {
		template := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{TerminationGracePeriodSeconds: c.grace, Containers: []corev1.Container{{Env: c.env}}}}
		if got := graceWarning(template); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, expected %q", c.name, got, c.want)
		}
	}
	if got := graceWarning(&corev1.PodTemplateSpec{}); got != "" {
		t.Errorf("without containers: %q", got)
	}
}

func container(name string, ports ...corev1.ContainerPort) corev1.Container {
	return corev1.Container{Name: name, Ports: ports}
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
		{"no port", "198.51.100.7", []corev1.Container{container("f")}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"no containers", "198.51.100.7", nil, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"no address yet", "", []corev1.Container{container("f", port("http", 80))}, nil, function.Spec{}, "", ""},
		{"the only one", "198.51.100.7", []corev1.Container{container("f", port("", 5000))}, nil, function.Spec{}, "198.51.100.7:5000", "198.51.100.7:8081"},
		{"the only one is no TCP port", "198.51.100.7", []corev1.Container{container("f", udp)}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"named http", "198.51.100.7", []corev1.Container{container("f", port("admin", 9), port("http", 8082))}, nil, function.Spec{}, "198.51.100.7:8082", "198.51.100.7:8081"},
		{"two without the name", "198.51.100.7", []corev1.Container{container("f", port("a", 1), port("b", 2))}, nil, function.Spec{}, "198.51.100.7:8080", "198.51.100.7:8081"},
		{"the first container's before a sidecar's", "198.51.100.7", []corev1.Container{container("f", port("http", 81)), container("proxy", port("http", 15001))}, nil, function.Spec{}, "198.51.100.7:81", "198.51.100.7:8081"},
		{"a sidecar's that is named", "198.51.100.7", []corev1.Container{container("f"), container("front", port("http", 82))}, nil, function.Spec{}, "198.51.100.7:82", "198.51.100.7:8081"},
		{"the default container's", "198.51.100.7", []corev1.Container{container("proxy", port("", 15001)), container("f", port("", 83))}, map[string]string{defaultContainerKey: "f"}, function.Spec{}, "198.51.100.7:83", "198.51.100.7:8081"},
		{"asked for", "198.51.100.7", []corev1.Container{container("f", port("http", 84))}, nil, function.Spec{Port: 85, MetricsPort: 86}, "198.51.100.7:85", "198.51.100.7:86"},
		{"IPv6", "2001:db8::7", []corev1.Container{container("f", port("http", 84))}, nil, function.Spec{}, "[2001:db8::7]:84", "[2001:db8::7]:8081"},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: c.annotations}, Spec: corev1.PodSpec{Containers: c.containers}, Status: corev1.PodStatus{PodIP: c.ip}}
		_, kept := readPod(p)
		for range 2 { // the second call uses the cached addresses
			if got := kept.withAddresses(&c.spec); got.Addr != c.addr || got.MetricsAddr != c.metrics {
				t.Errorf("%s: %q and %q, expected %q and %q", c.name, got.Addr, got.MetricsAddr, c.addr, c.metrics)
			}
		}
		other := function.Spec{Port: 1, MetricsPort: 2}
		if got := kept.withAddresses(&other); c.ip != "" && (got.Addr == c.addr || got.MetricsAddr == c.metrics) {
			t.Errorf("%s: still %q and %q with other ports in the settings", c.name, got.Addr, got.MetricsAddr)
		}
	}
}

func TestReadPod(t *testing.T) {
	created, grace, yes := metav1.NewTime(time.Unix(1700000000, 0)), int64(60), true
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "f-1", UID: "u", CreationTimestamp: created, Labels: map[string]string{"app": "f"},
			Annotations:     map[string]string{deletionCostKey: "7"},
			OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "f-abc", Controller: &yes}, {Kind: "Other", Name: "x"}},
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{container("f"), container("side")}, TerminationGracePeriodSeconds: &grace},
	}
	setRunning(p, "198.51.100.7")
	p.Status.ContainerStatuses[1].RestartCount = 5 // restarts of a sidecar do not matter
	ns, kept := readPod(p)
	want := function.Pod{Name: "f-1", UID: "u", Ready: true, Created: created.Time, GracePeriod: time.Minute, MayStopEarly: true}
	if ns != "ns" || kept.info != want || kept.cost != "7" || kept.uid != "u" || kept.ip != "198.51.100.7" {
		t.Errorf("read as %q %+v", ns, kept)
	}
	if kept.owner != (workloadKey{"ReplicaSet", "f-abc"}) || kept.labels.Get("app") != "f" || kept.labels.Has("x") {
		t.Errorf("owner %v, labels %v", kept.owner, kept.labels)
	}

	p.Status.ContainerStatuses[0].RestartCount = 2
	p.Status.Conditions[0].Status = corev1.ConditionFalse
	p.DeletionTimestamp = &created
	if _, kept = readPod(p); kept.info.UID != "u/2" || kept.info.Ready || !kept.info.Stopping || kept.uid != "u" {
		t.Errorf("restarted, not ready and stopping: %+v", kept.info)
	}
	endless := int64(1) << 62
	p.Spec.TerminationGracePeriodSeconds = &endless
	if _, kept = readPod(p); kept.info.GracePeriod <= 0 {
		t.Errorf("a huge grace period is %v", kept.info.GracePeriod)
	}
}
