package function

import (
	"fmt"
	"strings"
	"testing"
)

func TestIgnoreLists(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{"paths", " /healthz, /status/ ,", "[/healthz /status/] [] []"},
		{"paths", "/healthz,metrics", ""},
		{"paths", "/health*", ""},
		{"paths", "/a /b", ""},
		{"paths", strings.Repeat("/a,", MaxIgnoreListLength+1), ""},
		{"peers", "10.1.2.3/16, fd00::1,::ffff:10.0.0.1", "[] [10.1.0.0/16 fd00::1/128 10.0.0.1/32] []"},
		{"peers", "prometheus", ""},
		{"peers", "0.0.0.0/0", ""},
		{"ports", "9090,9121", "[] [] [9090 9121]"},
		{"ports", "0", ""},
		{"ports", "65536", ""},
	} {
		spec, _, invalid := Parse(SpecSources{Annotations: map[string]string{"weir/function": "true", "weir/ignore-" + c.key: c.value}})
		got := fmt.Sprint(spec.IgnorePaths, spec.IgnorePeers, spec.IgnorePorts)
		if c.want == "" && (len(invalid) != 1 || got != "[] [] []") || c.want != "" && (len(invalid) > 0 || got != c.want) {
			t.Errorf("%s=%q: %s, invalid: %v", c.key, c.value, got, invalid)
		}
	}
}
