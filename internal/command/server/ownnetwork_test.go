package server

import (
	"net/netip"
	"testing"
)

func TestPublicAddressesOfTheOwnNetwork(t *testing.T) {
	local := []string{"127.0.0.1", "10.1.2.3", "2001:db8:0:1::7"}
	machine, pod := newOwnNetwork(local, ""), newOwnNetwork(local, "198.51.100.1")
	pod.podName = func(addr netip.Addr) string { return map[string]string{"2001:db8:9::1": "app.shop"}[addr.String()] }
	for text, want := range map[string]bool{
		"2001:db8:0:1::7":   true,
		"2001:db8:9::1":     true,
		"2001:db8:0:2::1":   true, // a node, or a pod that weir does not watch
		"198.51.7.7":        true, // a Service
		"2001:db8:0:100::1": false,
		"203.0.113.9":       false,
	} {
		addr := netip.MustParseAddr(text)
		if got := pod.isInCluster(addr); got != want {
			t.Errorf("%s is in the cluster: %t", text, got)
		}
		if machine.isInCluster(addr) {
			t.Errorf("%s: the neighbors of a server are no cluster", text)
		}
	}
}
