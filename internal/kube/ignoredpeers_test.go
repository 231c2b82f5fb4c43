package kube

import (
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestScraperAddresses(t *testing.T) {
	type set = map[string]string
	for _, c := range []struct {
		labels      set
		hostNetwork bool
		want        int
	}{
		{set{"app.kubernetes.io/name": "prometheus"}, false, 2},
		{set{"app": "prometheus", "component": "server"}, false, 2},
		{set{"app.kubernetes.io/name": "prometheus"}, true, 0},
		{set{"app": "prometheus", "component": "alertmanager"}, false, 0},
		{set{"app.kubernetes.io/name": "grafana", "app": "prometheus"}, false, 0},
	} {
		got := prometheusAddresses(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Labels: c.labels}, Spec: corev1.PodSpec{HostNetwork: c.hostNetwork},
			Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}, {IP: "fd00::1"}}},
		})
		if len(got) != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

//test:slow
func TestIgnoredPeersInCluster(t *testing.T) {
	t.Parallel()
	p, monitoring := newTestNamespace(t, kindDeployments), newTestNamespace(t, kindDeployments)
	_, err := p.admin.RbacV1().RoleBindings(monitoring.namespace).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "other"}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "weir"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Name: "weir", Namespace: p.namespace}},
	}, metav1.CreateOptions{})
	must(t, err)
	run := func(in *testNamespace, name, key string) (address netip.Prefix) {
		pods := p.admin.CoreV1().Pods(in.namespace)
		_, err := pods.Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{key: name}},
			Spec:       corev1.PodSpec{ServiceAccountName: "weir", Containers: []corev1.Container{{Name: name, Image: name}}},
		}, metav1.CreateOptions{})
		must(t, err)
		eventually(t, "an address", func() bool {
			pod, err := pods.Get(t.Context(), name, metav1.GetOptions{})
			must(t, err)
			address, err = netip.ParsePrefix(pod.Status.PodIP + "/32")
			return err == nil
		})
		return address
	}
	configured := netip.MustParsePrefix("192.0.2.0/24")
	l := p.start(t, func(c *Config) {
		c.IgnorePeers, c.PrometheusNamespaces = []netip.Prefix{configured}, []string{p.namespace, monitoring.namespace}
	}).waitSynced(t)
	run(p, "client", "app")
	run(monitoring, "grafana", "app")
	weir, near, far := run(p, "weir", "app.kubernetes.io/instance"), run(p, "prometheus", "app"), run(monitoring, "prometheus", "app")
	want := []netip.Prefix{weir, configured, near, far}
	slices.SortFunc(want[2:], netip.Prefix.Compare)
	eventually(t, "all addresses", func() bool { return slices.Equal(l.IgnoredPeers(), want) })
	// The next pod with such an address may be a client.
	for _, in := range []*testNamespace{p, monitoring} {
		must(t, p.admin.CoreV1().Pods(in.namespace).Delete(t.Context(), "prometheus", *metav1.NewDeleteOptions(0)))
	}
	eventually(t, "no address of Prometheus", func() bool { return slices.Equal(l.IgnoredPeers(), want[:2]) })
}
