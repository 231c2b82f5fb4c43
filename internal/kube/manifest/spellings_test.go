package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/openfaas/faas-provider/types"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/quantity"
)

func TestMistakesAreNamedWithTheirFix(t *testing.T) {
	type request = types.FunctionDeployment
	memory := func(text string) request { return request{Limits: &types.FunctionResources{Memory: text}} }
	cpu := func(text string) request { return request{Limits: &types.FunctionResources{CPU: text}} }
	label := func(key, text string) request { return request{Labels: &map[string]string{key: text}} }
	for _, c := range []struct {
		d                request
		problem, warning string
	}{
		{d: memory("128Mi")}, {d: memory("1288490188800m")}, {d: memory("129e6")}, {d: memory("0")}, {d: cpu("100m")}, {d: label("a.b/c", "")},
		{d: request{Annotations: &map[string]string{"SlimFaas/Function": "a b", "com.openfaas.ready.http.initialDelay": "2 min"}}},
		{d: memory("40m"), problem: "only to Docker: write 40Mi"},
		{d: memory("40MB"), problem: "write 40Mi"},
		{d: memory("1g"), problem: "write 1Gi"},
		{d: memory("1.5 GiB"), problem: "write 1.5Gi"},
		{d: memory("512 Mi"), problem: "a space: write 512Mi"},
		{d: memory("512K"), problem: "write 512Ki"},
		{d: memory("1,5Gi"), problem: `"1,5Gi": expected an amount such as 128Mi`},
		{d: memory("40\u00a0Mi"), problem: `"40\u00a0Mi": expected`},
		{d: memory("128"), problem: "write 128Mi"},
		{d: request{Requests: &types.FunctionResources{Memory: "40m"}}, warning: `requests memory "40m": m means thousandths`},
		{d: cpu("0,5"), problem: `"0,5": expected a number of cores such as 0.5`},
		{d: cpu("50%"), problem: "write 500m"},
		{d: cpu("2 cores"), problem: "write 2"},
		{d: cpu("500M"), warning: "write 500m"},
		{d: label("weir/target-proportion", "70%"), problem: `write "0.7", or move it to annotations, where weir reads it too`},
		{d: label("weir/zero-after", "1h 30m"), problem: `write "1h30m"`},
		{d: label("team", "a b"), problem: "; move it to annotations"},
		{d: label("team", "a\u00a0"), problem: `write "a"`},
		{d: label("my team", "a"), problem: "rename it"},
		{d: label("SlimFaas/Function", "true"), problem: "move it to annotations"},
		{d: request{Annotations: &map[string]string{"weir/zero\u00a0": "true"}}, problem: `"weir/zero\u00a0": Kubernetes rejects it`},
	} {
		c.d.Service, c.d.Image = "f", "f:1"
		err, warnings := Validate(&c.d), strings.Join(Warnings(&c.d), "\n")
		if (err != nil) != (c.problem != "") || !strings.Contains(fmt.Sprint(err), c.problem) || strings.Contains(fmt.Sprint(err), "\n") {
			t.Errorf("error %v, want %q", err, c.problem)
		}
		if (warnings != "") != (c.warning != "") || !strings.Contains(warnings, c.warning) {
			t.Errorf("warnings %q, want %q", warnings, c.warning)
		}
	}
}

// FuzzChecksAgreeWithKubernetes compares the checks that need no Kubernetes imports with the originals.
func FuzzChecksAgreeWithKubernetes(f *testing.F) {
	for _, seed := range []string{"a.b/c", "A.b/c", "a/b/c", "/a", "a b", "70%", "-a", "1.5Gi", "1e3", "1E", "1e3Mi", "5K", "+1", "100u", "1.", " 1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if err := function.CheckLabel(text, ""); (err == nil) != (len(content.IsLabelKey(text)) == 0) {
			t.Errorf("key %q: %v", text, err)
		}
		if err := function.CheckLabel("weir/zero-after", text); (err == nil) != (len(content.IsLabelValue(text)) == 0) {
			t.Errorf("value %q: %v", text, err)
		}
		for _, m := range []*quantity.ValidationError{quantity.CheckMemory(text, false), quantity.CheckCPU(text)} {
			if len(text) > 6 || text == "" {
				continue // Kubernetes takes minutes for a long exponent
			}
			// It also takes a unit without a number for 0.
			q, err := resource.ParseQuantity(text)
			if fatal := m != nil && m.Fatal; !fatal && err != nil || fatal && err == nil && q.Sign() > 0 && q.AsApproximateFloat64() < 1e300 {
				t.Errorf("amount %q: %+v, but Kubernetes says %v", text, m, err)
			}
		}
	})
}
