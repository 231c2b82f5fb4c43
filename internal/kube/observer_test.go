package kube

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/inject"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestObserverIsNotTheFunction(t *testing.T) {
	// The name of this application is that of a sidecar.
	const app = "{name: nginx, image: nginx, ports: [{containerPort: 8081}]}"
	for _, containers := range []string{app + ", " + podtest.Observer, podtest.Observer + ", " + app} {
		pod := podtest.FromYAML(t, "containers: ["+containers+"]", "podIP: 198.51.100.1")
		d := deployment("ns", "f", "u", map[string]string{"app": "f"}, marked)
		d.Spec.Template.Spec = pod.Spec
		parsed := readDeployment(d)
		_, p := readPod(pod)
		p.ApplyPortRule(parsed.workload.rule)
		addr := p.WithAddresses(&function.Spec{}).Addr
		if image := parsed.workload.config.info.Image; p.ContainerName() != "nginx" || addr != "198.51.100.1:8081" || image != "nginx" {
			t.Errorf("container %s, address %s, image %s", p.ContainerName(), addr, image)
		}
	}
}

func TestObserverNotices(t *testing.T) {
	const preStop = "lifecycle: {preStop: {sleep: {seconds: 5}}}"
	for _, tc := range []struct {
		app, scaleBy  string
		hpa, recreate bool
		want          string
	}{
		{app: preStop, scaleBy: "rps"},
		{app: preStop, scaleBy: "rps", recreate: true, want: "Deployment f WriterStopsLate"},
		{scaleBy: "rps", recreate: true},
		{scaleBy: "rps", want: "Deployment f NoPreStopHook"},
		{app: "env: [{name: fprocess, value: cat}]", scaleBy: "rps"},
		{app: preStop, scaleBy: "cpu", want: "Deployment f HPANeeded"},
		{app: preStop, scaleBy: "cpu", hpa: true},
	} {
		v, f, owner := newTestCache("ns")
		listAll(v, "ns")
		if tc.hpa {
			v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h"}, workloadKey{kindDeployments, "f"})
		}
		app, ref := map[string]string{"app": "f"}, function.Ref{Name: "f", Namespace: "ns"}
		d := deployment("ns", "f", "u", app, settings("weir/type", tc.scaleBy, "weir/zero", "true"))
		d.Spec.Template.Spec = podtest.FromYAML(t, "containers: [{name: a, "+tc.app+"}, "+podtest.Observer+"]", "").Spec
		if tc.recreate {
			d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
		}
		v.putWorkload(readDeployment(d))
		// An old pod with fwatchdog must not cause GraceTooShort or ProbeTooSlow for this template.
		v.putPod(readPod(livePod("ns", "old", "1", app, workloadKey{})))
		f.Get(ref).Pods()[0].SetStatus(fleet.PodStatus{Kind: fleet.KindWatchdog})
		v.SetServiceResults([]string{"ns"}, map[function.Ref]services.Result{ref: {Ports: []function.ServicePort{{Listen: 10000}}}})
		if got := strings.Join(owner.all, ", "); got != tc.want {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestWatchdogOfOneWriterMustNotWait(t *testing.T) {
	for env, want := range map[string]bool{"": true, "{name: healthcheck_interval, value: '0'}": false} {
		v, f, owner := newTestCache("ns")
		listAll(v, "ns")
		app, ref := map[string]string{"app": "f"}, function.Ref{Name: "f", Namespace: "ns"}
		d := deployment("ns", "f", "u", app, settings("weir/zero", "true"))
		d.Spec.Strategy.Type, d.Spec.Template.Spec = appsv1.RecreateDeploymentStrategyType, podtest.FromYAML(t, "containers: [{name: a, env: ["+env+"]}]", "").Spec
		v.putWorkload(readDeployment(d))
		v.putPod(readPod(livePod("ns", "p", "1", app, workloadKey{})))
		f.Get(ref).Pods()[0].SetStatus(fleet.PodStatus{Kind: fleet.KindWatchdog})
		v.SetServiceResults([]string{"ns"}, map[function.Ref]services.Result{ref: {Ports: []function.ServicePort{{Listen: 10000}}}})
		if got := strings.Join(owner.all, ", "); strings.Contains(got, "WriterStopsLate") != want || strings.Contains(got, "ProbeTooSlow") {
			t.Errorf("%s: %q", env, got)
		}
	}
}

func TestObserverInCluster(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	const redis = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: f, annotations: {weir/type: cpu, weir/max: "3"}}, spec: {selector: {matchLabels: {app: f}},
  template: {metadata: {labels: {app: f}}, spec: {containers: [{name: redis, image: redis, ports: [{containerPort: 6379}], livenessProbe: {exec: {command: [x]}}}]}}}}`
	injected, _, err := inject.Run([]inject.Input{{Name: "redis", Open: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(redis)), nil }}},
		inject.Options{Image: "example.test/fwatchdog:1", Only: []string{"f"}})
	must(t, err)
	var d appsv1.Deployment
	must(t, yaml.UnmarshalStrict([]byte(injected), &d))
	_, err = p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &d, metav1.CreateOptions{})
	must(t, err)
	l := p.start(t).waitSynced(t)
	var fn *function.Function
	eventually(t, "a pod with an address", func() bool {
		if e := l.fleet.Get(p.ref("f")); e != nil {
			fn = e.Function()
		}
		return fn != nil && slices.ContainsFunc(fn.Pods, func(p function.Pod) bool { return p.Addr != "" })
	})
	pod := fn.Pods[0]
	addr := netip.MustParseAddrPort(pod.Addr)
	if o := pod.Observer; !fn.Observed || addr.Port() != 6379 || o == nil || !o.ApplicationRuns || fmt.Sprint(o.Probes) != "[{exec 0 10 1 0}]" {
		t.Errorf("%+v, %+v", pod, o)
	}
	if known, unknown := l.PodNameByIP(addr.Addr()), l.PodNameByIP(netip.IPv6Loopback()); known != pod.Name+"."+p.namespace || unknown != "" {
		t.Errorf("PodAt: %q and %q", known, unknown)
	}
	eventually(t, "an Event", func() bool { return len(p.events(t, "HPANeeded")) == 1 })
	if warnings := p.events(t, "NoPreStopHook"); len(warnings) > 0 {
		t.Error(warnings)
	}
}
