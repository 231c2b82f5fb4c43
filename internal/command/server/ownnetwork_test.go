package server

import (
	"net/netip"
	"testing"
)

func TestPublicAddressesOfTheOwnNetwork(t *testing.T) {
	local := []string{"127.0.0.1", "10.1.2.3", "2001:db8:0:1::7"}
	machine, pod := newOwnNetwork(local, ""), newOwnNetwork(local, "198.51.100.1")
	pod.podName = func(addr netip.Addr) string { return map[string]string{"2001:db8:9::1": "app.shop"}[addr.String()] }
	type verdicts struct{ isCallerOfMachine, isCallerOfPod, isInCluster bool }
	for text, want := range map[string]verdicts{
		"2001:db8:0:1::7":   {isCallerOfMachine: true, isCallerOfPod: true, isInCluster: true},
		"2001:db8:9::1":     {isCallerOfPod: true, isInCluster: true},
		"2001:db8:0:2::1":   {isInCluster: true}, // a node, or a pod that weir does not watch
		"198.51.7.7":        {isInCluster: true}, // a Service
		"2001:db8:0:100::1": {},
		"203.0.113.9":       {},
	} {
		addr := netip.MustParseAddr(text)
		got := verdicts{isCallerOfMachine: machine.isOwnCaller(addr), isCallerOfPod: pod.isOwnCaller(addr), isInCluster: pod.isInCluster(addr)}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", text, got, want)
		}
		if machine.isInCluster(addr) {
			t.Errorf("%s: the neighbors of a server are no cluster", text)
		}
	}
}
