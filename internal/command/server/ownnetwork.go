package server

import (
	"net/netip"
	"slices"

	"github.com/weir-run/weir/internal/base/network"
)

// ownNetwork knows the addresses that are public, and yet belong to weir's cluster.
type ownNetwork struct {
	// machine has the public addresses of this machine or pod.
	machine []netip.Addr
	// cluster has the networks around the public addresses of this pod and of the API server's Service. A pod cannot read its
	// cluster's ranges, so they have the usual sizes.
	cluster []netip.Prefix
	// podName is clusterProvider.PodNameByIP, or nil.
	podName func(netip.Addr) string
}

// The usual sizes of a cluster's range, in bits of its prefix.
const clusterBitsIPv4, clusterBitsIPv6 = 16, 56

// newOwnNetwork takes the addresses of this machine, and KUBERNETES_SERVICE_HOST, which is empty outside a pod.
func newOwnNetwork(local []string, apiServer string) *ownNetwork {
	n := &ownNetwork{machine: publicAddresses(local...)}
	if apiServer == "" {
		return n
	}
	for _, addr := range slices.Concat(n.machine, publicAddresses(apiServer)) {
		bits := clusterBitsIPv6
		if addr.Is4() {
			bits = clusterBitsIPv4
		}
		n.cluster = append(n.cluster, netip.PrefixFrom(addr, bits).Masked())
	}
	return n
}

func publicAddresses(texts ...string) (public []netip.Addr) {
	for _, text := range texts {
		if addr, err := netip.ParseAddr(text); err == nil && network.IsPublic(addr) {
			public = append(public, addr)
		}
	}
	return public
}

// isInCluster is callback.Config.IsInCluster.
func (n *ownNetwork) isInCluster(addr netip.Addr) bool {
	return slices.ContainsFunc(n.cluster, func(p netip.Prefix) bool { return p.Contains(addr) }) || n.isPod(addr)
}

// isPod spares the search through all pods in a cluster that has only private addresses.
func (n *ownNetwork) isPod(addr netip.Addr) bool {
	return n.podName != nil && len(n.machine) > 0 && n.podName(addr) != ""
}
