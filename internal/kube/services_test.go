package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// sliceLog replaces the API server for EndpointSlices, and records the writes.
type sliceLog struct {
	discoveryclient.EndpointSliceInterface
	mu      sync.Mutex
	written []*discoveryv1.EndpointSlice
	deleted int
}

func (l *sliceLog) EndpointSlices(string) discoveryclient.EndpointSliceInterface { return l }

func (l *sliceLog) Create(ctx context.Context, slice *discoveryv1.EndpointSlice, _ metav1.CreateOptions) (*discoveryv1.EndpointSlice, error) {
	return l.Update(ctx, slice, metav1.UpdateOptions{})
}

func (l *sliceLog) Update(_ context.Context, slice *discoveryv1.EndpointSlice, _ metav1.UpdateOptions) (*discoveryv1.EndpointSlice, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	slice.ResourceVersion = "1"
	l.written = append(l.written, slice)
	return slice, nil
}

func (l *sliceLog) Delete(context.Context, string, metav1.DeleteOptions) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deleted++
	return nil
}

// take waits for the writes that are due, and returns them by name.
func (l *sliceLog) take() (written []*discoveryv1.EndpointSlice, deleted int) {
	time.Sleep(time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	written, deleted, l.written, l.deleted = l.written, l.deleted, nil, 0
	slices.SortFunc(written, func(a, b *discoveryv1.EndpointSlice) int { return strings.Compare(a.Name, b.Name) })
	return written, deleted
}

// TestServiceFamilies: a Service with IPv4 and IPv6 gets an EndpointSlice for each, with the same ports.
func TestServiceFamilies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, api := newSliceInstance(func() bool { return true }), &sliceLog{}
		must(t, s.peers.Store().Add(instancePod("weir-1", "192.0.2.1", "2001:db8::1")))
		d := deployment("a", "f", "u", map[string]string{"app": "f"}, map[string]string{"weir/function": "true", "weir/service": "auto"})
		d.Spec.Template.Labels = map[string]string{"app": "f"}
		s.cache.putWorkload(readDeployment(d))
		listAll(s.cache, "a")
		s.PutService(services.Read(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "web"}, Spec: corev1.ServiceSpec{
			ClusterIP: "192.0.2.9", Selector: map[string]string{"app": "f"}, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}},
			IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol},
		}}))
		go s.Run(t.Context(), api)
		written, deleted := api.take()
		if len(written) != 2 || deleted != 0 {
			t.Fatalf("%d EndpointSlices and %d deletions, want 2 and 0", len(written), deleted)
		}
		for i, want := range []string{"IPv4 192.0.2.1", "IPv6 2001:db8::1"} {
			object := written[i]
			if got := fmt.Sprint(object.AddressType, " ", object.Endpoints[0].Addresses[0]); got != want || *object.Ports[0].Port != *written[0].Ports[0].Port {
				t.Errorf("%s with port %d, want %s", got, *object.Ports[0].Port, want)
			}
		}
		if ports := s.fleet.Get(functionF).Function().ServicePorts; len(ports) != 1 || ports[0].Target != 0 {
			t.Errorf("ports of the function: %+v", ports)
		}

		s.Trigger()
		if written, deleted := api.take(); len(written)+deleted != 0 {
			t.Errorf("%d writes without a change", len(written)+deleted)
		}
		s.cache.deleteWorkload(kindDeployments, types.NamespacedName{Namespace: "a", Name: "f"}) // the last one of the namespace
		if written, deleted := api.take(); len(written) != 0 || deleted != 2 {
			t.Errorf("after the function was deleted: %d writes and %d deletions, want to delete both", len(written), deleted)
		}
	})
}

// startWithServices starts a weir that may write EndpointSlices, and the pods weir-1 and weir-2, of
// which the first one is this weir.
func startWithServices(t *testing.T) (*testNamespace, *testProvider) {
	t.Helper()
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, serviceRules()...) })
	labels := map[string]string{"app.kubernetes.io/instance": "weir"}
	replicas, first := int32(2), int32(1)
	_, err := p.admin.AppsV1().StatefulSets(p.namespace).Create(t.Context(), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "weir"},
		Spec: appsv1.StatefulSetSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels}, Ordinals: &appsv1.StatefulSetOrdinals{Start: first},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "weir", Image: "weir"}}},
			},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	return p, p.startInstance(t)
}

func (p *testNamespace) startInstance(t *testing.T) *testProvider {
	t.Helper()
	return p.start(t, func(c *Config) { c.Services = AnnotatedServices }).waitSynced(t)
}

func (p *testNamespace) createService(t *testing.T, name, app string, ports ...corev1.ServicePort) *corev1.Service {
	t.Helper()
	s, err := p.admin.CoreV1().Services(p.namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Selector: map[string]string{"app": app}, Ports: ports},
	}, metav1.CreateOptions{})
	must(t, err)
	return s
}

func (p *testNamespace) slices(t *testing.T) []discoveryv1.EndpointSlice {
	t.Helper()
	list, err := p.admin.DiscoveryV1().EndpointSlices(p.namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "endpointslice.kubernetes.io/managed-by=weir"})
	must(t, err)
	return list.Items
}

// weirAddresses are those of the ready pods of weir.
func (p *testNamespace) weirAddresses(t *testing.T) (all []string) {
	t.Helper()
	list, err := p.admin.CoreV1().Pods(p.namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "app.kubernetes.io/instance=weir"})
	must(t, err)
	for _, pod := range list.Items {
		if pods.IsReady(&pod) && pod.DeletionTimestamp == nil {
			all = append(all, pod.Status.PodIP)
		}
	}
	slices.Sort(all)
	return all
}

// TestServicesInCluster: weir keeps an EndpointSlice for the Service of a function, and deletes it
// with the setting.
//
//test:slow
func TestServicesInCluster(t *testing.T) {
	t.Parallel()
	p, l := startWithServices(t)
	p.make(t, providertest.Function{Name: "f", Settings: settings("weir/service", "auto")})
	p.make(t, providertest.Function{Name: "no", Settings: settings()})
	p.createService(t, "no", "no", corev1.ServicePort{Port: 80})
	svc := p.createService(t, "web", "f",
		corev1.ServicePort{Name: "http", Port: 80, TargetPort: intstr.FromString("http")},
		corev1.ServicePort{Name: "admin", Port: 81, TargetPort: intstr.FromInt32(9000)},
		corev1.ServicePort{Name: "metrics", Port: 8081},
		corev1.ServicePort{Name: "dns", Port: 53, Protocol: corev1.ProtocolUDP},
		corev1.ServicePort{Name: "tcp", Port: 5432})
	var slice discoveryv1.EndpointSlice
	both := func() bool {
		all := p.slices(t)
		if len(all) != 1 || len(all[0].Endpoints) != 2 {
			return false
		}
		slice = all[0]
		return true
	}
	eventually(t, "an EndpointSlice with both instances", both)
	if slice.Labels["kubernetes.io/service-name"] != "web" || slice.OwnerReferences[0].UID != svc.UID || slice.AddressType != discoveryv1.AddressTypeIPv4 {
		t.Errorf("%+v", slice.ObjectMeta)
	}
	var addresses []string
	for _, e := range slice.Endpoints {
		if c := e.Conditions; *c.Ready || !*c.Serving || !*c.Terminating {
			t.Errorf("conditions %+v", c)
		}
		addresses = append(addresses, e.Addresses...)
	}
	if want := p.weirAddresses(t); !slices.Equal(addresses, want) {
		t.Errorf("addresses %v, want %v", addresses, want)
	}
	ports := map[string]int{}
	for _, port := range slice.Ports {
		ports[*port.Name] = int(*port.Port)
	}
	want := []function.ServicePort{{Listen: ports["http"]}, {Listen: ports["admin"], Target: 9000}, {Listen: ports["tcp"], Target: 5432, TCP: true}}
	slices.SortFunc(want, func(a, b function.ServicePort) int { return a.Listen - b.Listen })
	if len(ports) != 3 {
		t.Errorf("ports %v, want those without metrics and UDP", ports)
	}
	if got := l.function(t, p.ref("f")).ServicePorts; !slices.Equal(got, want) {
		t.Errorf("ports of the function %+v, want %+v", got, want)
	}
	other := p.startInstance(t) // weir-2
	if got := other.function(t, p.ref("f")).ServicePorts; !slices.Equal(got, want) {
		t.Errorf("another instance opens %+v, want %+v", got, want)
	}

	// An instance that stops is removed, and waits for that.
	p.stopInstance(t, other, "weir-2")
	eventually(t, "its successor", both)

	p.replaceSettings(t, p.ref("f"), settings())
	eventually(t, "no EndpointSlice without the setting", func() bool { return len(p.slices(t)) == 0 })
	eventually(t, "no ports", func() bool { return len(l.function(t, p.ref("f")).ServicePorts) == 0 })
	p.replaceSettings(t, p.ref("f"), settings("weir/service", "web"))
	eventually(t, "an EndpointSlice again", func() bool { return len(p.slices(t)) == 1 })
	must(t, p.admin.CoreV1().Services(p.namespace).Delete(t.Context(), "web", metav1.DeleteOptions{}))
	eventually(t, "none without the Service", func() bool { return len(p.slices(t)) == 0 })
	eventually(t, "an Event", func() bool {
		return slices.ContainsFunc(p.events(t, "ServiceNotUsed"), func(e corev1.Event) bool { return strings.Contains(e.Message, "there is no Service web") })
	})
}

// stopInstance deletes the pod of an instance. The instance may stop when no EndpointSlice has its
// address any more.
func (p *testNamespace) stopInstance(t *testing.T, l *testProvider, pod string) {
	t.Helper()
	it, err := p.admin.CoreV1().Pods(p.namespace).Get(t.Context(), pod, metav1.GetOptions{})
	must(t, err)
	must(t, p.admin.CoreV1().Pods(p.namespace).Delete(t.Context(), pod, metav1.DeleteOptions{}))
	eventually(t, "the deletion to be known", func() bool {
		return !slices.Contains(l.peers.ServingAddresses()[discoveryv1.AddressTypeIPv4], it.Status.PodIP)
	})
	l.AwaitEndpointRemoval(t.Context())
	for _, slice := range p.slices(t) {
		for _, e := range slice.Endpoints {
			if slices.Contains(e.Addresses, it.Status.PodIP) {
				t.Fatalf("%s still has the endpoint %s", slice.Name, it.Status.PodIP)
			}
		}
	}
}

// TestServicesOfManyFunctions: all EndpointSlices have their own ports, and are updated when an
// instance stops.
//
//test:slow
func TestServicesOfManyFunctions(t *testing.T) {
	t.Parallel()
	const functions = 150
	p, l := startWithServices(t)
	for i := range functions {
		name := fmt.Sprintf("f%d", i)
		replicas := int32(0)
		selector, pods := template(name)
		_, err := p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: settings("weir/service", "auto")},
			Spec:       appsv1.DeploymentSpec{Replicas: &replicas, Selector: selector, Template: pods},
		}, metav1.CreateOptions{})
		must(t, err)
		p.createService(t, name, name, corev1.ServicePort{Port: 80, TargetPort: intstr.FromString("http")})
	}
	complete := func() bool {
		used := map[int32]bool{}
		for _, slice := range p.slices(t) {
			if len(slice.Endpoints) == 2 {
				used[*slice.Ports[0].Port] = true
			}
		}
		return len(used) == functions
	}
	eventually(t, "an EndpointSlice for each function", complete)
	p.stopInstance(t, l, "weir-1")
	eventually(t, "the successor in all of them", complete)
}

// TestServiceRulesAreMinimal: weir uses all permissions of serviceRules, and no others.
func TestServiceRulesAreMinimal(t *testing.T) {
	t.Parallel()
	p, l := startWithServices(t)
	p.make(t, providertest.Function{Name: "f", Settings: settings("weir/service", "auto")})
	p.createService(t, "f", "f", corev1.ServicePort{Port: 80})
	eventually(t, "an EndpointSlice", func() bool { all := p.slices(t); return len(all) == 1 && len(all[0].Endpoints) == 2 })
	p.stopInstance(t, l, "weir-1")
	p.replaceSettings(t, p.ref("f"), settings())
	eventually(t, "no EndpointSlice", func() bool { return len(p.slices(t)) == 0 })
	p.compareRules(t, slices.Concat(functionRules(p.namespace, "weir"), ownRules("weir"), serviceRules()), serviceRules())
}
