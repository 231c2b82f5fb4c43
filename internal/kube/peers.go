package kube

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

// stopGrace is how long after its grace period a deleted pod is still treated as running. If its node
// is lost, the pod is never removed, and IsNodeUnreachable misses it if it was not ready at that time.
const stopGrace = 30 * time.Second

// peers are the other instances of weir.
type peers struct {
	cfg Config
	mu  sync.Mutex
	// running are the running pods of all instances of weir by name, this one included.
	running  map[string]peer
	complete bool // all pods were listed
	// unreachable are the addresses of instances that accept no connections, see monitor.
	unreachable map[string]bool
	// own are the addresses of this instance, also after its pod was deleted.
	own []string
	// changed is called after each change, with the lock. It must not block. It may be nil.
	changed func()
}

type peer struct {
	address string
	ips     []string
	ready   bool
	silent  bool // see IsNodeUnreachable
	// OwnAddresses are the ips that it does not share with its node.
	podAddresses []netip.Prefix
	// stopBy is the end of the grace period of a deleted pod, else zero.
	stopBy time.Time
}

// canServe reports whether the peer accepts connections of Services.
func (p *peer) canServe() bool { return p.ready && p.stopBy.IsZero() }

func newPeers(cfg Config) *peers {
	return &peers{cfg: cfg, running: map[string]peer{}, unreachable: map[string]bool{}}
}

// listed reports whether all peers are known. Until then this instance must not scale
// anything down.
func (p *peers) listed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.complete || p.cfg.Peers == ""
}

// others returns the names and addresses of the peers. Peers that are not ready
// are included, because they may have requests. Those on silent nodes are taken for dead, unless
// Kubernetes says the same of this instance, which is alive.
func (p *peers) others() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]string{}
	for name, peer := range p.running {
		dead := peer.silent && !p.running[p.cfg.Identity].silent || !peer.stopBy.IsZero() && time.Since(peer.stopBy) >= stopGrace
		if name != p.cfg.Identity && !dead {
			all[name] = peer.address
		}
	}
	return all
}

func (p *peers) addresses() []string {
	var all []string
	for _, address := range p.others() {
		all = append(all, address)
	}
	slices.Sort(all)
	return all
}

func (p *peers) share() (rank, instances int) {
	others := p.others()
	for name := range others {
		if name < p.cfg.Identity {
			rank++
		}
	}
	return rank, len(others) + 1
}

// parse returns false if the pod does not run.
func (p *peers) parse(pod *corev1.Pod) (parsed peer, ok bool) {
	if pod.Status.PodIP == "" || !hasRunningContainer(pod) {
		return peer{}, false
	}
	parsed.address = net.JoinHostPort(pod.Status.PodIP, strconv.Itoa(p.cfg.PeerPort))
	if pod.DeletionTimestamp != nil {
		parsed.stopBy = pod.DeletionTimestamp.Time
	}
	for _, ip := range pod.Status.PodIPs {
		parsed.ips = append(parsed.ips, ip.IP)
	}
	parsed.ready, parsed.silent, parsed.podAddresses = pods.IsReady(pod), pods.IsNodeUnreachable(pod), pods.OwnAddresses(pod)
	return parsed, true
}

// hasRunningContainer is false for a pod that has crashed, which has no requests.
func hasRunningContainer(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodRunning && slices.ContainsFunc(pod.Status.ContainerStatuses,
		func(c corev1.ContainerStatus) bool { return c.State.Running != nil })
}

func (p *peers) put(name string, parsed peer, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ok {
		p.running[name] = parsed
		if name == p.cfg.Identity {
			p.own = parsed.ips
		}
	} else {
		delete(p.running, name)
	}
	p.notify()
}

func (p *peers) notify() {
	if p.changed != nil {
		p.changed()
	}
}

func (p *peers) remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.running, name)
	p.notify()
}

func (p *peers) names() (all []types.NamespacedName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := range p.running {
		all = append(all, types.NamespacedName{Namespace: p.cfg.Namespace, Name: name})
	}
	return all
}

func (p *peers) markListed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.complete = true
	p.notify()
}

// serving returns the addresses of the instances of weir that accept connections of Services, by
// family.
func (p *peers) serving() map[discoveryv1.AddressType][]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[discoveryv1.AddressType][]string{}
	for _, peer := range p.running {
		if !peer.canServe() {
			continue
		}
		for _, ip := range peer.ips {
			if p.unreachable[ip] {
				continue
			}
			family := discoveryv1.AddressTypeIPv4
			if strings.Contains(ip, ":") {
				family = discoveryv1.AddressTypeIPv6
			}
			all[family] = append(all[family], ip)
		}
	}
	for _, addresses := range all {
		slices.Sort(addresses)
	}
	return all
}

// candidates returns the addresses of the other instances that should accept connections of Services.
func (p *peers) candidates() (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, peer := range p.running {
		if name != p.cfg.Identity && peer.canServe() {
			all = append(all, peer.ips...)
		}
	}
	return all
}

func (p *peers) setUnreachable(ip string, unreachable bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if unreachable == p.unreachable[ip] {
		return
	}
	if unreachable {
		p.unreachable[ip] = true
	} else {
		delete(p.unreachable, ip)
	}
	p.notify()
}

// ownAddresses returns those of this instance. replaceable reports whether another one accepts
// connections of Services.
func (p *peers) ownAddresses() (own []string, replaceable bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, peer := range p.running {
		replaceable = replaceable || name != p.cfg.Identity && peer.canServe()
	}
	return p.own, replaceable
}

// store receives the pods of all instances.
func (p *peers) store() client.Store[corev1.Pod] {
	return client.Store[corev1.Pod]{
		Resource: "pods", Scope: p.cfg.Namespace, Labels: p.cfg.Peers, Fields: pods.Live,
		Read: func(pod *corev1.Pod) func() {
			name := pod.Name
			parsed, ok := p.parse(pod)
			return func() { p.put(name, parsed, ok) }
		},
		Remove:   func(name types.NamespacedName) { p.remove(name.Name) },
		Stored:   p.names,
		OnListed: p.markListed,
	}
}
