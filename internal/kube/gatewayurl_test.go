package kube

import (
	"testing"

	openfaas "github.com/openfaas/faas-provider/types"
	rbacv1 "k8s.io/api/rbac/v1"
)

//test:slow
func TestDeploySetsGatewayURLUnlessUserHas(t *testing.T) {
	t.Parallel()
	const gateway = "http://weir.system.svc:8080"
	p := newTestNamespace(t, kindDeployments, func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return append(rules, deployRules()...) })
	l := p.start(t, func(c *Config) { c.GatewayURL = gateway }).waitSynced(t)
	deploy := func(update bool, env map[string]string, want string) {
		t.Helper()
		must(t, l.Deploy(t.Context(), p.request("f", func(d *openfaas.FunctionDeployment) { d.EnvVars = env }), update))
		if got := envOf(p.live(t, "f"))["WEIR_GATEWAY_URL"]; got != want {
			t.Errorf("WEIR_GATEWAY_URL is %q, want %q", got, want)
		}
		eventually(t, "the function", func() bool { return l.fleet.Get(p.ref("f")) != nil })
		if got := l.function(t, p.ref("f")).Info.EnvVars["WEIR_GATEWAY_URL"]; got != env["WEIR_GATEWAY_URL"] {
			t.Errorf("WEIR_GATEWAY_URL is listed as %q, but the request has %v", got, env)
		}
	}
	deploy(false, nil, gateway)
	for _, requested := range []string{"requested", ""} {
		deploy(true, map[string]string{"WEIR_GATEWAY_URL": requested}, requested)
		deploy(true, nil, gateway)
	}
	p.edit(t, "f", "kubectl-set", `"env":[{"name":"WEIR_GATEWAY_URL","value":"edited"}]`)
	deploy(true, nil, "edited")
	deploy(true, nil, "edited")
	p.edit(t, "f", "kubectl-set", `"env":[{"name":"WEIR_GATEWAY_URL","value":null,"valueFrom":{"configMapKeyRef":{"name":"c","key":"k"}}}]`)
	deploy(true, nil, "")
	p.edit(t, "f", "kubectl-edit", `"env":[{"name":"WEIR_GATEWAY_URL","$patch":"delete"}],"envFrom":[{"configMapRef":{"name":"c"}}]`)
	deploy(true, nil, "")
}
