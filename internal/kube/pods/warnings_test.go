package pods

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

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
		if got := GracePeriodWarning(template); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, expected %q", c.name, got, c.want)
		}
	}
	if got := GracePeriodWarning(&corev1.PodTemplateSpec{}); got != "" {
		t.Errorf("without containers: %q", got)
	}
}

func TestProbeWarning(t *testing.T) {
	for _, c := range []struct {
		probe    *corev1.Probe
		interval string // healthcheck_interval
		want     string
	}{
		{nil, "", "no readinessProbe"},
		{&corev1.Probe{}, "", "up to 30s"}, // Kubernetes' defaults
		{&corev1.Probe{PeriodSeconds: 2, FailureThreshold: 2}, "", "up to 4s"},
		{&corev1.Probe{PeriodSeconds: 2, FailureThreshold: 2}, "6s", ""},
		{&corev1.Probe{PeriodSeconds: 2, FailureThreshold: 1}, "", ""},
	} {
		template := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{
			ReadinessProbe: c.probe, Env: []corev1.EnvVar{{Name: "healthcheck_interval", Value: c.interval}},
		}}}}
		if got := ProbeWarning(template); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v with %q: %q, want %q", c.probe, c.interval, got, c.want)
		}
	}
}
