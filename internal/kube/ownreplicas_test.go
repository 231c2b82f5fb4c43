package kube

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// publishSet returns the function of a StatefulSet with three replicas. spec has fields in the flow style of YAML.
func publishSet(t *testing.T, spec string, hasHPA bool, keysAndValues ...string) *function.Function {
	t.Helper()
	set := statefulSet("ns", "f", "u", map[string]string{"app": "f"})
	set.Annotations = settings(keysAndValues...)
	must(t, yaml.UnmarshalStrict([]byte("{replicas: 3, "+spec+"}"), &set.Spec))
	set.Status = appsv1.StatefulSetStatus{ObservedGeneration: 1, Replicas: 3, UpdatedReplicas: 3, AvailableReplicas: 3, ReadyReplicas: 3}
	c, f, _ := newTestCache("ns")
	listAll(c, "ns")
	c.putWorkload(readStatefulSet(set))
	if hasHPA {
		c.putHPA(types.NamespacedName{Namespace: "ns", Name: "h"}, workloadKey{kindStatefulSets, "f"})
	}
	return f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function()
}

// withVolume returns a spec for publishSet whose container mounts one volume.
func withVolume(source, mount string) string {
	return "template: {spec: {volumes: [{name: v, " + source + "}], containers: [{name: app, image: app, volumeMounts: [{name: v, " + mount + "}]}]}}"
}

func TestWorkloadWithLastingVolumeKeepsItsReplicas(t *testing.T) {
	const claim = "persistentVolumeClaim: {claimName: c}"
	writer := withVolume(claim, "mountPath: /data")
	for name, row := range map[string]struct {
		spec     string
		hasHPA   bool
		settings []string
		want     string
	}{
		"claim": {spec: writer, want: "3-3"},
		"claim template": {
			spec: "volumeClaimTemplates: [{metadata: {name: v}}], template: {spec: {containers: [{name: app, volumeMounts: [{name: v, mountPath: /data}]}]}}",
			want: "3-3",
		},
		"lower min":       {spec: writer, settings: []string{"weir/min", "2"}, want: "3-3"},
		"higher min":      {spec: writer, settings: []string{"weir/min", "4"}, want: "4-4"},
		"higher at-start": {spec: writer, settings: []string{"weir/at-start", "5"}, want: "3-3"},
		"mistyped max":    {spec: writer, settings: []string{"weir/max", "one"}, want: "3-3"},
		"max":             {spec: writer, settings: []string{"weir/max", "8"}, want: "1-8"},
		"HPA":             {spec: writer, hasHPA: true, want: "1-20"},
		"OpenFaaS":        {spec: writer, settings: []string{"faas_function", "f"}, want: "1-20"},
		"read-only":       {spec: withVolume(claim, "mountPath: /data, readOnly: true"), want: "1-20"},
		"settings":        {spec: withVolume("configMap: {name: c}", "mountPath: /data"), want: "1-20"},
		"scratch space":   {spec: withVolume("emptyDir: {}", "mountPath: /tmp"), want: "1-20"},
	} {
		fn := publishSet(t, row.spec, row.hasHPA, row.settings...)
		if got := fmt.Sprintf("%d-%d", fn.Spec.Min, fn.Spec.Max); got != row.want {
			t.Errorf("%s: %s replicas, want %s", name, got, row.want)
		}
		if advised := strings.Contains(fn.MaxAdvice, "weir/max"); advised != (fn.Spec.Min == fn.Spec.Max) {
			t.Errorf("%s: the advice is %q", name, fn.MaxAdvice)
		}
	}
}

func TestDataInPodPreventsZero(t *testing.T) {
	data := withVolume("emptyDir: {}", "mountPath: /data")
	for name, row := range map[string]struct {
		spec     string
		settings []string
		blocks   bool
	}{
		"emptyDir":          {spec: data, blocks: true},
		"with max":          {spec: data, settings: []string{"weir/max", "3"}, blocks: true},
		"database":          {spec: "template: {spec: {containers: [{name: db, image: 'redis:8'}]}}", blocks: true},
		"database on claim": {spec: "volumeClaimTemplates: [{metadata: {name: v}}], template: {spec: {containers: [{name: db, image: redis, volumeMounts: [{name: v, mountPath: /data}]}]}}"},
		"scratch space":     {spec: withVolume("emptyDir: {}", "mountPath: /tmp")},
		"read-only":         {spec: withVolume("emptyDir: {}", "mountPath: /data, readOnly: true")},
		"discarded":         {spec: data, settings: []string{"weir/discard-data", "true"}},
		"SlimFaas":          {spec: data, settings: []string{"SlimFaas/Function", "true"}},
		"injected":          {spec: "template: {spec: {containers: [{name: db, image: redis}, " + podtest.Observer + "]}}"},
	} {
		blocker := publishSet(t, row.spec, false, append(row.settings, "weir/zero", "true")...).ZeroBlocker
		if strings.Contains(blocker.Remedy, "weir/discard-data") != row.blocks {
			t.Errorf("%s: the blocker is %q", name, blocker)
		}
	}
}

//test:slow
func TestWorkloadWithDataWakesWithItsOwnReplicas(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindStatefulSets)
	want := map[string]int{"by-weir": 3, "by-user": 2}
	for name := range want {
		p.make(t, providertest.Function{Name: name, Settings: settings("weir/zero", "true"), Replicas: 3})
		p.patch(t, name, withClaim)
	}
	l := p.start(t).waitSynced(t)
	p.resize(t, p.ref("by-user"), 2)
	eventually(t, "the user's number in the function and in the records", func() bool {
		own := 0
		for _, r := range p.records(t) {
			own += r.Own
		}
		return own == 5 && l.function(t, p.ref("by-user")).Spec.Max == 2
	})
	must(t, l.Scale(t.Context(), p.ref("by-weir"), 0, ""))
	p.resize(t, p.ref("by-user"), 0)
	check := func(when string) {
		for name, replicas := range want {
			eventually(t, name+" at zero", func() bool { return l.function(t, p.ref(name)).Replicas == 0 })
			if got := l.function(t, p.ref(name)).Spec.ReplicasOnWake(); got != replicas {
				t.Errorf("%s, %s wakes with %d replicas, want %d", when, name, got, replicas)
			}
		}
	}
	check("at first")
	l.stop()
	l = p.start(t).waitSynced(t)
	check("after a restart of weir")
}
