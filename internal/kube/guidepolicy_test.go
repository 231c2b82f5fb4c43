package kube

import (
	"cmp"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// No network plugin enforces policies here, so the test reads them as the API server has stored them.
//
//test:slow
func TestClosedNamespaceOfChartOpensWithTheGuide(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	policies := p.admin.NetworkingV1().NetworkPolicies(p.namespace)
	if out, err := p.helm(t, "install", "weir-closed", "../../chart", "--set", "service.type=LoadBalancer"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	ofChart, err := policies.List(t.Context(), metav1.ListOptions{})
	must(t, err)
	if len(ofChart.Items) > 0 {
		t.Errorf("the chart has %v", ofChart.Items)
	}

	guide, err := os.ReadFile("../../docs/guides/production.md")
	must(t, err)
	byNamespace := map[string]networkingv1.NetworkPolicySpec{}
	for _, match := range regexp.MustCompile("(?s)(apiVersion: networking.*?)\n(?:---|```)").FindAllSubmatch(guide, -1) {
		var policy networkingv1.NetworkPolicy
		must(t, yaml.UnmarshalStrict(match[1], &policy))
		namespace := policy.Namespace
		policy.ObjectMeta = metav1.ObjectMeta{Name: namespace}
		stored, err := policies.Create(t.Context(), &policy, metav1.CreateOptions{})
		must(t, err)
		if stored.Spec.PodSelector.Size() > 0 {
			t.Errorf("the policy of %s leaves pods out", namespace)
		}
		byNamespace[namespace] = stored.Spec
	}
	for f, want := range map[flow]bool{
		{from: "ingress", to: "weir", port: 8080}:                      true,
		{from: "ingress", to: "weir", port: 29999}:                     true,
		{from: "models", to: "weir", port: 8080}:                       true,
		{from: "models", to: "weir", port: 10000}:                      true,
		{from: "monitoring", to: "weir", port: 8082}:                   true,
		{from: "weir", to: "weir", port: 8082}:                         true,
		{from: "weir", to: "models", port: 8080}:                       true,
		{from: "weir", to: "models", port: 8081}:                       true,
		{from: "weir", to: "models", port: 9781}:                       true,
		{from: "weir", to: "10.0.0.1", port: 6443}:                     true,
		{from: "weir", to: "kube-system", port: 53}:                    true,
		{from: "weir", to: "kube-system", port: 53, protocol: "UDP"}:   true,
		{from: "models", to: "kube-system", port: 53, protocol: "UDP"}: true,
		{from: "weir", to: "nats", port: 4222}:                         true,
		{from: "weir", to: "203.0.113.9", port: 443}:                   true,
		{from: "weir", to: "10.1.2.3", port: 443}:                      false,
		{from: "other", to: "weir", port: 8080}:                        false,
		{from: "other", to: "models", port: 8080}:                      false,
		{from: "ingress", to: "weir", port: 8082}:                      false,
	} {
		if got := f.passes(byNamespace); got != want {
			t.Errorf("%+v passes: %v, want %v", f, got, want)
		}
	}
}

// A flow is a connection between two namespaces, or to an address.
type flow struct {
	from, to string
	port     int32
	protocol corev1.Protocol
}

// passes takes a namespace without a policy for open.
func (f flow) passes(byNamespace map[string]networkingv1.NetworkPolicySpec) bool {
	source, isSourceClosed := byNamespace[f.from]
	leaves := !isSourceClosed || slices.ContainsFunc(source.Egress, func(r networkingv1.NetworkPolicyEgressRule) bool {
		return f.matchesPorts(r.Ports) && matchesPeers(r.To, f.from, f.to)
	})
	target, isTargetClosed := byNamespace[f.to]
	arrives := !isTargetClosed || slices.ContainsFunc(target.Ingress, func(r networkingv1.NetworkPolicyIngressRule) bool {
		return f.matchesPorts(r.Ports) && matchesPeers(r.From, f.to, f.from)
	})
	return leaves && arrives
}

func (f flow) matchesPorts(ports []networkingv1.NetworkPolicyPort) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		last := cmp.Or(p.EndPort, &p.Port.IntVal)
		return *p.Protocol == cmp.Or(f.protocol, corev1.ProtocolTCP) && p.Port.IntVal <= f.port && f.port <= *last
	})
}

// matchesPeers reports whether a rule of the namespace own has all pods of the namespace other, or that address.
func matchesPeers(peers []networkingv1.NetworkPolicyPeer, own, other string) bool {
	addr, _ := netip.ParseAddr(other) // no network contains the zero value
	hasAddr := func(cidr string) bool { return netip.MustParsePrefix(cidr).Contains(addr) }
	return len(peers) == 0 || slices.ContainsFunc(peers, func(p networkingv1.NetworkPolicyPeer) bool {
		switch {
		case p.IPBlock != nil:
			return hasAddr(p.IPBlock.CIDR) && !slices.ContainsFunc(p.IPBlock.Except, hasAddr)
		case p.PodSelector.Size() > 0:
			return false
		case p.NamespaceSelector != nil:
			return p.NamespaceSelector.MatchLabels[corev1.LabelMetadataName] == other
		}
		return own == other
	})
}
