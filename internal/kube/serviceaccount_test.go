package kube

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/manifest"
)

func TestDeploySetsNoServiceAccount(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	d := p.request("f")
	d.Annotations = &map[string]string{"com.openfaas.serviceaccount": "reader"}
	for _, update := range []bool{false, true} {
		ctx, warnings := function.CollectWarnings(t.Context())
		must(t, l.Deploy(ctx, d, update))
		if pod := p.live(t, "f").Spec.Template.Spec; pod.ServiceAccountName != "" || *pod.AutomountServiceAccountToken {
			t.Errorf("the pods have an account or a token: %+v", pod)
		}
		if got := strings.Join(warnings.All(), "\n"); !strings.Contains(got, "com.openfaas.serviceaccount has no effect") {
			t.Errorf("warnings: %q", got)
		}
	}
}

//test:slow
func TestApplyAddsAndRemovesServiceAccount(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	kubectl := filepath.Join(os.Getenv(kubeBin), "kubectl")
	if _, err := os.Stat(kubectl); err != nil {
		t.Skip(err)
	}
	for _, account := range []string{"", "reader", "writer", ""} {
		d := p.request("f")
		d.Annotations = &map[string]string{"com.openfaas.serviceaccount": account}
		config, err := manifest.Deployment(d, nil)
		must(t, err)
		must(t, manifest.ApplyServiceAccount(config, d))
		text, err := json.Marshal(config)
		must(t, err)
		cmd := exec.Command(kubectl, "--kubeconfig", realCluster(t).kubeconfig("account", adminToken, p.namespace), "apply", "-f", "-")
		cmd.Stdin = bytes.NewReader(text)
		if out, err := cmd.CombinedOutput(); err != nil || bytes.Contains(out, []byte("Warning")) {
			t.Fatalf("%v\n%s", err, out)
		}
		if pod := p.live(t, "f").Spec.Template.Spec; pod.ServiceAccountName != account || *pod.AutomountServiceAccountToken != (account != "") {
			t.Errorf("want %q, got %q, with a token: %t", account, pod.ServiceAccountName, *pod.AutomountServiceAccountToken)
		}
	}
}
