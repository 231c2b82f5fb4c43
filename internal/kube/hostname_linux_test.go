package kube

import (
	"strconv"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestLeaderWithAnyHostName: outside of a pod, weir holds the Lease under the name of its host.
//
//test:slow
func TestLeaderWithAnyHostName(t *testing.T) {
	for _, name := range []string{"", "my b\xfcro"} {
		t.Run(strconv.Quote(name), func(t *testing.T) {
			p := newTestNamespace(t, kindDeployments)
			w := programtest.NewWeir(t, "WEIR_KUBECONFIG="+p.kubeconfig, "WEIR_NAMESPACE="+p.namespace, "WEIR_DRAIN_INTERVAL=0")
			w.Binary = programtest.Build(t, "cmd/weir") // with the race detector, it would take minutes to compile
			programtest.SetHostName(t, name)
			w.Launch().Ready().WaitLog("became leader")
			w.FinalLog()
			lease, err := p.admin.CoordinationV1().Leases(p.namespace).Get(t.Context(), "weir", metav1.GetOptions{})
			must(t, err)
			if holder := lease.Spec.HolderIdentity; holder != nil && *holder != "" {
				t.Errorf("weir has not recognized and released its Lease: the holder is %q", *holder)
			}
		})
	}
}
