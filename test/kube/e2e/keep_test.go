package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// weir cannot see the requests that pods without fwatchdog get from their own Service. It starts such a
// function, but does not take it for idle, even with weir/gateway-only.
func TestServiceWithoutFwatchdog(t *testing.T) {
	r := serviceRelease(t)
	spec := scaleToZero("plain", map[string]string{"weir/service": "auto", "weir/gateway-only": "true", "weir/zero-after": "2s"})
	spec.Image = "echo-plain"
	spec.Patch = func(d map[string]any) {
		container(d)["readinessProbe"] = map[string]any{"tcpSocket": map[string]any{"port": 8080}, "periodSeconds": 1}
	}
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	all, sockets := newServiceClients(f, t, 2)
	eventually(t, "an Event says that the function is not scaled to zero", func() error {
		all.burst(sockets, "steady", 5)
		events, err := r.c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "reason=NotScaledToZero,involvedObject.name="+f.name,
			"-o", "jsonpath={.items[*].message}")
		if err == nil && (!strings.Contains(events, "add fwatchdog") || strings.Contains(events, "gateway-only")) {
			err = fmt.Errorf("events: %q", events)
		}
		return err
	})
	if n, err := f.replicas(); n == 0 || err != nil {
		t.Errorf("%d replicas, %v", n, err)
	}
	clear(all.served) // without fwatchdog, the program also counts weir's probes
	all.check(t)
}
