package kube

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func (p *testNamespace) replicas(t *testing.T, name string) int {
	t.Helper()
	get := p.admin.AppsV1().Deployments(p.namespace).GetScale
	if p.kind == kindStatefulSets {
		get = p.admin.AppsV1().StatefulSets(p.namespace).GetScale
	}
	scale, err := get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	return int(scale.Spec.Replicas)
}

// records returns the stored records, or nil.
func (p *testNamespace) records(t *testing.T) (all scaleRecords) {
	t.Helper()
	lease, err := p.admin.CoordinationV1().Leases(p.namespace).Get(t.Context(), "functions."+p.namespace+".weir", metav1.GetOptions{})
	must(t, err)
	_ = json.Unmarshal([]byte(lease.Annotations[scaleRecordsAnnotation]), &all)
	return all
}

// Later versions must read this.
func TestFormatOfRecords(t *testing.T) {
	var all scaleRecords
	must(t, json.Unmarshal([]byte(`{"5d1c0a9e42b7":{"r":2,"g":7,"c":true},"000000000001":{"o":3}}`), &all))
	w := scaleTarget{uid: "0b0e5f6a-1c2d-4e3f-8a9b-5d1c0a9e42b7"}
	if scaleRecordsAnnotation != "weir/workloads-v1" || all[w.recordKey()] != (scaleRecord{Replicas: 2, Generation: 7, Called: true}) {
		t.Errorf("%s: %+v", scaleRecordsAnnotation, all)
	}
	if r := all["000000000001"]; r != (scaleRecord{Own: 3}) {
		t.Errorf("the record of a workload with data: %+v", r)
	}
}

//test:slow
func TestFormerFunctionGetsReplicasBack(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{kindDeployments, kindStatefulSets} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kind)
			p.make(t, providertest.Function{Name: "earlier", Settings: settings("weir/zero", "true", "weir/min", "2")})
			for _, name := range []string{"up", "down", "by-user", "woken", "deleted"} {
				p.make(t, providertest.Function{Name: name, Settings: settings("weir/zero", "true"), Replicas: 3})
			}
			l := p.start(t).waitSynced(t)
			for _, name := range []string{"up", "down", "woken", "deleted"} {
				must(t, l.Scale(t.Context(), p.ref(name), 0, ""))
			}
			must(t, l.Wake(t.Context(), p.ref("woken"), 1))
			p.remove(t, p.ref("deleted"))
			eventually(t, "only the records of functions at zero", func() bool { return len(p.records(t)) == 3 })
			for _, name := range []string{"by-user", "woken"} {
				p.resize(t, p.ref(name), 0)
				p.replaceSettings(t, p.ref(name), nil)
			}
			p.replaceSettings(t, p.ref("up"), nil)
			p.replaceSettings(t, p.ref("earlier"), map[string]string{"weir/function": "false"})
			eventually(t, "the replicas and the Events", func() bool {
				return p.replicas(t, "up") == 3 && p.replicas(t, "earlier") == 2 && len(p.events(t, "ReplicasRestored")) == 2
			})

			l.stop()
			p.replaceSettings(t, p.ref("down"), nil)
			p.start(t)
			eventually(t, "the replicas after a restart of weir", func() bool { return p.replicas(t, "down") == 3 && len(p.records(t)) == 0 })
			if a, b := p.replicas(t, "by-user"), p.replicas(t, "woken"); a+b != 0 {
				t.Errorf("workloads that a user has scaled to zero have %d and %d replicas", a, b)
			}
		})
	}
}

//test:slow
func TestRolloutPreventsZero(t *testing.T) {
	t.Parallel()
	// The pods of this version never become ready.
	const broken, working = `{"spec":{"template":{"metadata":{"labels":{"` + manualStatus + `":"yes"}}}}}`,
		`{"spec":{"template":{"metadata":{"labels":{"` + manualStatus + `":null}}}}}`
	for name, row := range map[string]struct{ kind, strategy string }{
		"rolling": {kindDeployments, "{}"}, "Recreate": {kindDeployments, withRecreate}, "StatefulSet": {kindStatefulSets, "{}"},
		"OnDelete": {kindStatefulSets, `{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, row.kind)
			p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
			p.patch(t, "f", row.strategy)
			l, ref := p.start(t).waitSynced(t), p.ref("f")
			free := func() bool {
				fn := l.function(t, ref)
				return fn.ZeroBlocker.String() == "" && len(fn.Pods) == 1 && fn.Pods[0].Ready
			}
			eventually(t, "a complete rollout", free)
			oldRevision := l.function(t, ref).Revision
			p.patch(t, "f", broken)
			// The new pod can appear before the controller names its revision in the workload.
			eventually(t, "the new version", func() bool {
				seen, _ := l.cache.latestTarget(ref)
				meta, _ := p.get(t, "f")
				fn := l.function(t, ref)
				hasNewPod := slices.ContainsFunc(fn.Pods, func(pod function.Pod) bool { return !pod.Ready && !pod.Stopping })
				return seen.version == meta.ResourceVersion && fn.Revision != oldRevision && (hasNewPod || name == "OnDelete")
			})
			if !l.function(t, ref).ZeroBlocker.Blocks() {
				t.Error("it may be scaled to zero during a failed rollout")
			}
			// The controller writes the workload's status after it has created the pod, which is a reason of its own until then.
			eventually(t, "the rollout as the reason", func() bool {
				return l.function(t, ref).ZeroBlocker.String() == incompleteRolloutBlocker.String()
			})
			p.patch(t, "f", working)
			if name == "StatefulSet" { // its controller does not replace a pod that is not ready
				must(t, p.admin.CoreV1().Pods(p.namespace).Delete(t.Context(), "f-0", metav1.DeleteOptions{}))
			}
			eventually(t, "the rollback", free)
		})
	}
}

//test:slow
func TestDeletionOfClaimsPreventsZero(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindStatefulSets)
	p.make(t, providertest.Function{Name: "model", Settings: settings()})
	sets := p.admin.AppsV1().StatefulSets(p.namespace)
	set, err := sets.Get(t.Context(), "model", metav1.GetOptions{})
	must(t, err)
	set.Name, set.ResourceVersion = "f", "" // claim templates cannot be added later
	must(t, json.Unmarshal([]byte(`{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"},"volumeClaimTemplates":[{"metadata":{"name":"data"},`+
		`"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}}]}`), &set.Spec))
	_, err = sets.Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	if reason := l.function(t, ref).ZeroBlocker.String(); !strings.Contains(reason, "whenScaled") {
		t.Errorf("ZeroBlocker %q", reason)
	}
	p.patch(t, "f", `{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Retain"}}}`)
	eventually(t, "no reason to keep it", func() bool { return l.function(t, ref).ZeroBlocker.String() == "" })
}

const withSidecar = `{"spec":{"template":{"spec":{"containers":[{"name":"weir-observer","image":"fwatchdog"}]}}}}`

//test:slow
func TestWorkloadWithoutServiceStaysUntilCalled(t *testing.T) {
	t.Parallel()
	p, first := startWithServices(t)
	first.stop()
	for _, name := range []string{"worker", "metrics", "web", "gateway"} {
		p.make(t, providertest.Function{Name: name, Settings: settings("weir/service", map[bool]string{true: "none", false: "auto"}[name == "gateway"])})
		p.patch(t, name, withSidecar)
	}
	p.createService(t, "metrics", "metrics", corev1.ServicePort{Name: "metrics", Port: 9090})
	p.createService(t, "web", "web", corev1.ServicePort{Port: 80, TargetPort: intstr.FromString("http")})

	cfg := p.config(t)
	cfg.Services = AnnotatedServices
	provider, err := New(cfg)
	must(t, err)
	var requests, webRequests, webReads atomic.Uint64
	provider.CountRequestsWith(func(ref function.Ref) uint64 {
		if ref.Name == "web" {
			defer webReads.Add(1)
		}
		return map[string]uint64{"worker": requests.Load(), "web": webRequests.Load()}[ref.Name]
	})
	awaitRead := func() {
		before := webReads.Load()
		eventually(t, "a new count of the requests", func() bool { return webReads.Load() > before+1 })
	}
	l := &testProvider{Provider: provider, fleet: fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)}), log: &logBuffer{}}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- provider.Run(ctx, l.fleet) }()
	defer func() { cancel(); <-ended }()
	l.waitSynced(t)
	kept := func(l *testProvider, name string) bool {
		return l.function(t, p.ref(name)).ZeroBlocker.String() == noServiceBlocker.String()
	}
	eventually(t, "the reasons", func() bool { return kept(l, "worker") && kept(l, "metrics") && !kept(l, "web") && !kept(l, "gateway") })

	// A request that may have come through the Service is no call through the gateway.
	eventually(t, "a port for the Service", func() bool { return len(l.function(t, p.ref("web")).ServicePorts) > 0 })
	awaitRead()
	webRequests.Store(1)
	awaitRead()

	requests.Store(1)
	other := p.startInstance(t)
	eventually(t, "the call to count for an instance that has not seen it", func() bool { return !kept(other, "worker") })
	must(t, p.admin.CoreV1().Services(p.namespace).Delete(t.Context(), "web", metav1.DeleteOptions{}))
	eventually(t, "the deletion of the Service", func() bool { return kept(other, "web") })
}

//test:slow
func TestLoadBalancersThatPreventZero(t *testing.T) {
	t.Parallel()
	p, l := startWithServices(t)
	ingresses := p.admin.NetworkingV1().Ingresses(p.namespace)
	for name, ingress := range map[string]struct{ target, class string }{"ip": {"ip", "other"}, "class": {"", "alb"}, "nginx": {"", "nginx"}, "gate": {"instance", "alb"}} {
		p.make(t, providertest.Function{Name: name, Settings: settings("weir/service", "auto", "weir/zero", "true")})
		p.createService(t, name, name, corev1.ServicePort{Port: 80, TargetPort: intstr.FromString("http")})
		backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: name, Port: networkingv1.ServiceBackendPort{Number: 80}}}
		_, err := ingresses.Create(t.Context(), &networkingv1.Ingress{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"alb.ingress.kubernetes.io/target-type": ingress.target}},
			Spec: networkingv1.IngressSpec{IngressClassName: &ingress.class, Rules: []networkingv1.IngressRule{{Host: "a.example"}, {
				IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{
					Paths: []networkingv1.HTTPIngressPath{{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: backend}},
				}},
			}}},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	p.patch(t, "gate", `{"spec":{"replicas":1,"template":{"spec":{"readinessGates":[{"conditionType":"target-health.elbv2.k8s.aws/a"}]}}}}`)
	p.waitUntilZeroIsBlocked(t, l, "ip", "NotScaledToZero", "the Ingress ip has")
	p.waitUntilZeroIsBlocked(t, l, "class", "NotScaledToZero", "the Ingress class has")
	p.waitUntilZeroIsBlocked(t, l, "gate", "NotScaledToZero", "readiness gate")
	must(t, ingresses.Delete(t.Context(), "ip", metav1.DeleteOptions{}))
	eventually(t, "no reason without such an Ingress", func() bool {
		return l.function(t, p.ref("ip")).ZeroBlocker.String()+l.function(t, p.ref("nginx")).ZeroBlocker.String() == ""
	})
}
