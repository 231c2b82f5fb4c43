package manifest

import (
	"maps"
	"testing"

	"github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	meta "k8s.io/client-go/applyconfigurations/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
)

type metadata = map[string]string

func deploymentWith(t *testing.T, labels, annotations metadata) *apps.DeploymentApplyConfiguration {
	t.Helper()
	config, err := Deployment(&types.FunctionDeployment{Service: "f", Image: "i", Labels: &labels, Annotations: &annotations}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

func specOf(config *apps.DeploymentApplyConfiguration) function.Spec {
	spec, _, _ := function.Parse(function.SpecSources{
		Labels: config.Labels, Annotations: config.Annotations,
		TemplateLabels: config.Spec.Template.Labels, TemplateAnnotations: config.Spec.Template.Annotations,
	})
	return spec
}

func listed(config *apps.DeploymentApplyConfiguration) function.OpenFaaSInfo {
	info := function.OpenFaaSInfo{Labels: maps.Clone(config.Labels), Annotations: maps.Clone(config.Annotations)}
	RestoreOriginalRequest(&info, &corev1.PodSpec{}, &corev1.Container{})
	return info
}

func TestPodsGetSettingsOnlyAsLabels(t *testing.T) {
	config := deploymentWith(t,
		metadata{"team": "x", "weir/function": "true", "com.openfaas.scale.min": "2", "weir/keys": "none"},
		metadata{"prometheus.io/scrape": "true", "weir/max": "30", "weir/stopped": "true", "com.openfaas.retry.attempts": "3", "SlimFaas/DependsOn": "db"})
	expect(t, config.Spec.Template.ObjectMetaApplyConfiguration, `
labels: {team: x, weir/function: "true", com.openfaas.scale.min: "2", faas_function: f, app.kubernetes.io/managed-by: weir}
annotations: {prometheus.io/scrape: "true"}`)
	if s := specOf(config); s.Min != 2 || s.Max != 30 || !s.Stopped || s.Retry.Attempts != 3 || !s.Access.NeedsKey {
		t.Errorf("a setting was lost: %+v", s)
	}
}

func TestSelectedSettingsStayOnPods(t *testing.T) {
	config := deploymentWith(t, nil, nil)
	config.Spec.Selector.WithMatchLabels(metadata{"weir/min": "2"}).
		WithMatchExpressions(meta.LabelSelectorRequirement().WithKey("weir/zero").WithOperator("Exists"))
	UpdateDeployment(config, "f", &types.FunctionDeployment{Service: "f", Image: "i", Labels: &metadata{"weir/min": "3", "weir/zero": "on", "weir/max": "4"}}, nil)
	expect(t, config.Spec.Template.ObjectMetaApplyConfiguration, `labels: {weir/min: "2", weir/zero: "on", weir/max: "4", faas_function: f, app.kubernetes.io/managed-by: weir}`)
}

func TestRollbackNeitherOpensNorPauses(t *testing.T) {
	undo := func(from, to metadata) *apps.DeploymentApplyConfiguration {
		config, earlier := deploymentWith(t, nil, from), deploymentWith(t, nil, to)
		config.Annotations, config.Spec.Template = earlier.Annotations, earlier.Spec.Template
		return config
	}
	both := metadata{"weir/stopped": "true", "weir/keys": function.HashKey("a")}
	if specOf(undo(nil, both)).Stopped {
		t.Error("an earlier pause is back")
	}
	config := undo(both, nil)
	info := listed(config)
	for name, s := range map[string]function.Spec{"rolled back": specOf(config), "read and deployed again": specOf(deploymentWith(t, info.Labels, info.Annotations))} {
		if !s.Stopped || !s.Access.NeedsKey {
			t.Errorf("%s: paused %t, closed %t", name, s.Stopped, s.Access.NeedsKey)
		}
	}
}

func TestRemovingTheLabelEndsARequestedPause(t *testing.T) {
	config := deploymentWith(t, nil, metadata{"weir/stopped": "true"})
	delete(config.Labels, "weir/stopped")
	if info := listed(config); specOf(config).Stopped || len(info.Annotations) > 0 {
		t.Errorf("still paused: %v", info.Annotations)
	}
}

func TestPauseAndKeysAreListedAsRequested(t *testing.T) {
	hash := function.HashKey("a")
	for _, c := range []struct {
		labels, annotations metadata
		paused              bool
	}{
		{nil, metadata{"weir/stopped": "true", "weir/keys": hash}, true},
		{nil, metadata{"weir/stopped": " yes\n", "weir/keys": "none"}, true},
		{nil, metadata{"weir/stopped": "not a label"}, false},
		{metadata{"weir/stopped": "true", "weir/keys": "none"}, nil, true},
		{metadata{"weir/stopped": "true"}, metadata{"weir/stopped": ""}, true},
		{metadata{"weir/stopped": "true", "weir/keys": "none"}, metadata{"weir/stopped": "false", "weir/keys": hash}, false},
	} {
		config := deploymentWith(t, c.labels, c.annotations)
		if info := listed(config); !maps.Equal(info.Labels, c.labels) || !maps.Equal(info.Annotations, c.annotations) || specOf(config).Stopped != c.paused {
			t.Errorf("%+v: listed with %v and %v, paused %t", c, info.Labels, info.Annotations, specOf(config).Stopped)
		}
		if err := function.CheckLabel("weir/stopped", config.Labels["weir/stopped"]); err != nil {
			t.Error(err)
		}
	}
}
