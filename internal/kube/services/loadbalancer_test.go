package services

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	albTargetKey = "alb.ingress.kubernetes.io/target-type"
	nlbTargetKey = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
	nlbTypeKey   = "service.beta.kubernetes.io/aws-load-balancer-type"
	negKey       = "cloud.google.com/neg"
)

func TestServicesOfDirectLoadBalancers(t *testing.T) {
	type annotations = map[string]string
	for _, row := range []struct {
		annotations annotations
		class       string
		want        string
	}{
		{annotations{negKey: `{"ingress": true}`}, "", ""},
		{annotations{negKey: `{"ingress": true}`, negKey + "-status": `{"zones":["a"]}`}, "", "GKE"},
		{annotations{negKey: `{"exposed_ports": {"80":{}}}`}, "", "GKE"},
		{annotations{negKey + "-status": `{"zones":["a"]}`}, "", ""},
		{annotations{negKey: `{"ingress": false}`}, "", ""},
		{annotations{nlbTargetKey: "ip"}, "", "AWS"},
		{annotations{nlbTypeKey: "nlb-ip"}, "", "AWS"},
		{annotations{albTargetKey: "ip"}, "", "AWS"},
		{nil, "eks.amazonaws.com/nlb", "AWS"},
		{annotations{nlbTargetKey: "instance"}, "eks.amazonaws.com/nlb", ""},
		{nil, "service.k8s.aws/nlb", ""},
	} {
		got := Read(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: row.annotations}, Spec: corev1.ServiceSpec{
			LoadBalancerClass: &row.class, Selector: map[string]string{"app": "a"}, Ports: []corev1.ServicePort{{Port: 80}},
		}}).verdict.ZeroBlocker
		if !strings.Contains(got, row.want) || row.want == "" && got != "" {
			t.Errorf("%v, class %q: %q, want %q", row.annotations, row.class, got, row.want)
		}
	}
}
