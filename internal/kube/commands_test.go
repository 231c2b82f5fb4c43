package kube

import (
	"os/exec"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/scale/providertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestCommands uses the built program as the server and as its command line.
//
//test:slow
func TestCommands(t *testing.T) {
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, logRule()) })
	p.startKubelet(t)
	p.make(t, providertest.Function{Name: "f", Settings: settings("weir/function", "true", "weir/zero", "true", "weir/gateway-only", "true")})
	// The pods get no address, so that weir does not probe one that belongs to somebody else.
	_, err := p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), "f", types.MergePatchType,
		[]byte(`{"spec":{"template":{"metadata":{"labels":{"`+manualStatus+`":"true"}}}}}`), metav1.PatchOptions{})
	must(t, err)
	binary := programtest.Build(t, "cmd/weir") // with the race detector, it would take minutes to compile
	start := func(kubeconfig string) *programtest.Weir {
		w := programtest.NewWeir(t, "WEIR_KUBECONFIG="+kubeconfig, "WEIR_NAMESPACE="+p.namespace, "WEIR_DRAIN_INTERVAL=0")
		w.Binary = binary
		return w.Launch().Ready()
	}
	server := start(p.kubeconfig)
	weir := func(args ...string) *programtest.Program {
		cmd := exec.Command(binary, args...)
		cmd.Env = []string{"WEIR_URL=" + server.URL, "WEIR_PASSWORD=" + programtest.WeirPassword}
		return programtest.Start(t, cmd)
	}
	run := func(line string, code int, want string) {
		t.Helper()
		command := weir(strings.Fields(line)...)
		if got := command.Wait(); got != code || !strings.Contains(command.Log.String(), want) {
			t.Errorf("weir %s: exit code %d, want %d and %q", line, got, code, want)
		}
	}
	run("status -n "+p.namespace, 0, "0/0")
	follow := weir("logs", "-f", "f")
	run("scale f."+p.namespace+" 1", 0, "1 replica")
	follow.WaitLog(" | line 2\n")
	run("logs f", 0, " | line 0\n")
	run("status f", 0, "\n  f-")

	server.FinalLog()
	server = start(p.account(t, "no-logs", p.namespace, append(functionRules(p.namespace, "weir"), ownRules("weir")...)))
	run("logs f", 1, "logs.enabled=true")
}
