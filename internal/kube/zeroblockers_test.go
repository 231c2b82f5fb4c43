package kube

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// waitUntilZeroIsBlocked waits until the function must not be scaled to zero, and an Event says why.
func (p *testNamespace) waitUntilZeroIsBlocked(t *testing.T, l *testProvider, name, reason, text string) {
	t.Helper()
	eventually(t, name+" to be kept because of "+text, func() bool {
		return strings.Contains(l.function(t, p.ref(name)).ZeroBlocker.String(), text) && slices.ContainsFunc(p.events(t, reason), func(e corev1.Event) bool {
			return e.InvolvedObject.Name == name && strings.Contains(e.Message, text)
		})
	})
}

// TestServicesThatPreventZero: a function is kept running if callers of one of its Services could not
// start it.
//
//test:slow
func TestServicesThatPreventZero(t *testing.T) {
	t.Parallel()
	p, l := startWithServices(t)
	web := corev1.ServicePort{Name: "http", Port: 80, TargetPort: intstr.FromString("http")}
	udp := corev1.ServicePort{Name: "dns", Port: 53, Protocol: corev1.ProtocolUDP}
	sctp := corev1.ServicePort{Name: "signal", Port: 54, Protocol: corev1.ProtocolSCTP}
	type ports = []corev1.ServicePort
	type specs = []corev1.ServiceSpec
	plain, headless := corev1.ServiceSpec{Ports: ports{web}}, corev1.ServiceSpec{Ports: ports{web}, ClusterIP: "None", PublishNotReadyAddresses: true}
	local := corev1.ServiceSpec{Ports: ports{web}, Type: corev1.ServiceTypeNodePort, ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal}
	rows := []struct {
		name, setting string
		services      specs // named NAME-a, NAME-b
		want          string
	}{
		{"peers", "auto", specs{headless, plain}, ""},
		{"named", "named-b", specs{{Ports: ports{udp}}, plain}, ""},
		{"udp", "auto", specs{{Ports: ports{web, udp}}}, "53/UDP"},
		{"sctp", "sctp-a", specs{{Ports: ports{sctp, web}}}, "54/SCTP"},
		{"second", "auto", specs{plain, {Ports: ports{udp}}}, "second-b"},
		{"unready", "auto", specs{{Ports: ports{web}, PublishNotReadyAddresses: true}}, "publishNotReadyAddresses"},
		{"local", "auto", specs{plain, local}, "externalTrafficPolicy"},
		{"headless", "auto", specs{headless}, "it is headless"},
	}
	for _, row := range rows {
		for i, spec := range row.services {
			spec.Selector = map[string]string{"app": row.name}
			_, err := p.admin.CoreV1().Services(p.namespace).Create(t.Context(), &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Name: row.name + "-" + "ab"[i:i+1]}, Spec: spec,
			}, metav1.CreateOptions{})
			must(t, err)
		}
		p.make(t, providertest.Function{Name: row.name, Settings: settings("weir/service", row.setting, "weir/zero", "true")})
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			if row.want != "" {
				p.waitUntilZeroIsBlocked(t, l, row.name, "NotScaledToZero", row.want)
				return
			}
			eventually(t, "its port", func() bool { return len(l.function(t, p.ref(row.name)).ServicePorts) == 1 })
			if reason := l.function(t, p.ref(row.name)).ZeroBlocker.String(); reason != "" {
				t.Errorf("kept: %s", reason)
			}
		})
	}
	must(t, p.admin.CoreV1().Services(p.namespace).Delete(t.Context(), "second-b", metav1.DeleteOptions{}))
	eventually(t, "no reason without the Service", func() bool { return l.function(t, p.ref("second")).ZeroBlocker.String() == "" })
}

// TestOthersThatPreventZero: weir/service without the permission for it, and an HPA that scales to zero
// itself.
//
//test:slow
func TestOthersThatPreventZero(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "off", Settings: settings("weir/service", "auto", "weir/zero", "true")})
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l := p.start(t).waitSynced(t)
	t.Run("services off", func(t *testing.T) { p.waitUntilZeroIsBlocked(t, l, "off", "NotScaledToZero", "services.enabled") })

	hpas, least, amount := p.admin.AutoscalingV2().HorizontalPodAutoscalers(p.namespace), int32(0), resource.MustParse("1")
	hpa := &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: "h"},
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			MinReplicas: &least, MaxReplicas: 3, ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "f"},
			Metrics: []autoscalingv2.MetricSpec{{Type: autoscalingv2.ExternalMetricSourceType, External: &autoscalingv2.ExternalMetricSource{
				Metric: autoscalingv2.MetricIdentifier{Name: "queue"}, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.ValueMetricType, Value: &amount},
			}}},
		},
	}
	_, err := hpas.Create(t.Context(), hpa, metav1.CreateOptions{})
	must(t, err)
	p.waitUntilZeroIsBlocked(t, l, "f", "HPAScalesToZero", "minReplicas: 0")
	for _, least = range []int32{1, 0} {
		_, err = hpas.Update(t.Context(), hpa, metav1.UpdateOptions{})
		must(t, err)
		eventually(t, "the new minReplicas", func() bool { return (l.function(t, p.ref("f")).ZeroBlocker.String() == "") == (least == 1) })
	}
	must(t, hpas.Delete(t.Context(), "h", metav1.DeleteOptions{}))
	eventually(t, "no reason without the HPA", func() bool { return l.function(t, p.ref("f")).ZeroBlocker.String() == "" })
}

//test:slow
func TestPodOnLostNodePreventsZero(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ kind, patch, unready, evicted string }{
		"Recreate":    {kindDeployments, withRecreate, "does not report", "still terminating"},
		"claim":       {kindDeployments, withClaim, "does not report", "still terminating"},
		"StatefulSet": {kindStatefulSets, "{}", "does not report", "still terminating"},
		"stateless":   {kindDeployments, "{}", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, row.kind)
			p.make(t, providertest.Function{Name: "f", Settings: settings()})
			p.patch(t, "f", row.patch)
			l, pods := p.start(t).waitSynced(t), p.admin.CoreV1().Pods(p.namespace)
			expect := func(want string, state func(function.Pod) bool) {
				t.Helper()
				programtest.WaitFor(t, fmt.Sprintf("the reason %q", want), func() error {
					fn := l.function(t, p.ref("f"))
					got := fn.ZeroBlocker.String()
					if !slices.ContainsFunc(fn.Pods, state) || !strings.Contains(got, want) || want == "" && got != "" {
						return fmt.Errorf("got %q, with the pods %+v", got, fn.Pods)
					}
					return nil
				})
			}
			release := p.holdPod(t, l, "f")
			expect("", func(p function.Pod) bool { return p.Ready })
			pod := l.function(t, p.ref("f")).Pods[0].Name
			const lost = `{"status":{"conditions":[{"type":"Ready","status":"False"},{"type":"ContainersReady","status":"True"}]}}`
			_, err := pods.Patch(t.Context(), pod, types.MergePatchType, []byte(lost), metav1.PatchOptions{}, "status")
			must(t, err)
			expect(row.unready, func(p function.Pod) bool { return !p.Ready })
			must(t, pods.Delete(t.Context(), pod, metav1.DeleteOptions{}))
			expect(row.evicted, func(p function.Pod) bool { return p.Stopping })
			release()
			expect("", func(p function.Pod) bool { return p.Ready })
		})
	}
}

//test:slow
func TestRefusedPodsPreventZero(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	l := p.start(t).waitSynced(t)
	eventually(t, "a complete rollout", func() bool { return l.function(t, p.ref("f")).ZeroBlocker.String() == "" })
	const restricted = `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"restricted"}}}`
	_, err := p.admin.CoreV1().Namespaces().Patch(t.Context(), p.namespace, types.MergePatchType, []byte(restricted), metav1.PatchOptions{})
	must(t, err)
	eventually(t, "the policy", func() bool {
		_, pods := template("f")
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "trial"}, Spec: pods.Spec}
		_, err := p.admin.CoreV1().Pods(p.namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil
	})
	p.resize(t, p.ref("f"), 2)
	eventually(t, "the reason", func() bool {
		return strings.Contains(l.function(t, p.ref("f")).ZeroBlocker.String(), "refuses to create")
	})
}
