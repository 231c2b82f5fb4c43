package chart

import (
	"strings"
	"testing"
)

//test:slow
func TestInstancesAreSpread(t *testing.T) {
	const own = `affinity={"nodeAffinity":{"own":1},"podAntiAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"own":2}],` +
		`"preferredDuringSchedulingIgnoredDuringExecution":[{"own":3}]}}`
	for _, c := range []struct {
		version, spread string
		// Before 1.29, matchLabelKeys in an affinity is an unknown field. Before 1.31, it is dropped.
		terms, keys int
		constraint  bool
	}{
		{"1.27.0", "true", 2, 0, true},
		{"v1.30.9-gke.1", "true", 2, 0, true},
		{"v1.31.0-eks-1", "true", 2, 2, false},
		{"1.27.0", "false", 0, 0, false},
		{"1.35.0", "false", 0, 0, false},
	} {
		out := helm(t, "template", "weir", chartDir, "-s", "templates/weir.yaml", "--kube-version", c.version, "--set", "topologySpread="+c.spread, "--set-json", own)
		before, affinity, _ := strings.Cut(out, " affinity:")
		terms := strings.Count(affinity, "topologyKey: kubernetes.io/hostname") + strings.Count(affinity, "topologyKey: topology.kubernetes.io/zone")
		if terms != c.terms || strings.Count(affinity, "pod-template-hash") != c.keys || strings.Count(affinity, "own: ") != 3 ||
			strings.Contains(before, "matchLabelKeys: [pod-template-hash]") != c.constraint {
			t.Errorf("%+v:\n%s", c, out)
		}
	}
}
