package kube

import (
	"encoding/json"
	"strings"
	"testing"

	openfaas "github.com/openfaas/faas-provider/types"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestBinarySecretsStayUnchanged sends files as faas-cli does: in both fields, of which it trims one.
func TestBinarySecretsStayUnchanged(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	var allBytes []byte
	for b := range 256 {
		allBytes = append(allBytes, byte(b))
	}
	for i, c := range []struct{ file, want string }{
		{string(allBytes), string(allBytes)},
		{"\n\xff ", "\n\xff "},
		{"\x0a\x00\x01\x20", "\x0a\x00\x01\x20"}, // valid UTF-8
		{"pass\tword ä\r\n", "pass\tword ä"},
	} {
		body, err := json.Marshal(openfaas.Secret{Name: "key", Namespace: p.namespace, Value: strings.TrimSpace(c.file), RawValue: []byte(c.file)})
		must(t, err)
		var received openfaas.Secret
		must(t, json.Unmarshal(body, &received))
		must(t, l.SaveSecret(t.Context(), &received, i > 0))
		stored, err := p.admin.CoreV1().Secrets(p.namespace).Get(t.Context(), "key", metav1.GetOptions{})
		must(t, err)
		if got := string(stored.Data["key"]); got != c.want {
			t.Errorf("stored %.40q, expected %.40q", got, c.want)
		}
	}
}
