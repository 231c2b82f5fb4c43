package e2e

import (
	"fmt"
	"strings"
	"testing"
)

func TestStandardErrorComesFromThePodsLog(t *testing.T) {
	c := requireNode(t)
	for value, want := range map[string]string{"logs.enabled=true": `this version cannot start"`, "logs.enabled=false": "set logs.enabled=true"} {
		r := c.installWithEmbeddedStore(t, "stderr", value)
		c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce-")
		for _, format := range []string{"text", "json"} {
			r.manifest(t, r.generate(t, fmt.Sprintf(`functions:
  %s:
    image: weir/worker:%s
    environment: {mode: streaming, crash: always, log_format: %[1]s}
    annotations: {weir/retry-attempts: 1}
`, format, imageTag)))
			(&function{r: r, name: format, label: "faas_function"}).waitForReplicas(t, 1)
			cmd := r.weirCommand(t.Context(), r.workingService(t), "calls", "submit", format)
			cmd.Stdin, cmd.Stderr = strings.NewReader("record\n"), t.Output()
			if result, _ := cmd.Output(); !strings.Contains(string(result), want) {
				t.Errorf("%s, %s: got %s, want %q", value, format, result, want)
			}
		}
	}
}
