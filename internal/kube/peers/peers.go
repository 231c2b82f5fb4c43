// Package peers keeps track of the other instances of weir: their pods, and whether they accept connections.
package peers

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

// deletedPodGrace is how long after its grace period a deleted pod is still treated as running. If its node
// is lost, the pod is never removed, and IsNodeUnreachable misses it if it was not ready at that time.
const deletedPodGrace = 30 * time.Second

// Config says how to find the instances.
type Config struct {
	// Selector is a label selector for their pods in Namespace. If it is empty, this instance has no peers.
	Namespace, Selector string
	// Identity is the name of the pod of this instance.
	Identity string
	// Port is the port of their metrics.
	Port int
}

// Set has the other instances of weir.
type Set struct {
	cfg Config
	mu  sync.Mutex
	// running are the running pods of all instances of weir by name, this one included.
	running  map[string]peer
	complete bool // all pods were listed
	// unreachable are the addresses of instances that accept no connections, see CheckHealth.
	unreachable map[string]bool
	// own are the addresses of this instance, also after its pod was deleted.
	own []string
	// lastMixed is when an instance with another image was last seen, or else when this one started.
	lastMixed time.Time
	// OnChange is called after each change, with the lock. It must not block. It may be nil.
	OnChange func()
}

type peer struct {
	address         string
	images          string
	ips             []string
	ready           bool
	nodeUnreachable bool // see IsNodeUnreachable
	// OwnAddresses are the ips that it does not share with its node.
	podAddresses []netip.Prefix
	// stopBy is the end of the grace period of a deleted pod, else zero.
	stopBy time.Time
}

// canServe reports whether the peer accepts connections of Services.
func (p *peer) canServe() bool { return p.ready && p.stopBy.IsZero() }

// New returns a Set that its Store fills.
func New(cfg Config) *Set {
	return &Set{cfg: cfg, running: map[string]peer{}, unreachable: map[string]bool{}, lastMixed: time.Now()}
}

// HasSynced reports whether all peers are known. Until then this instance must not scale
// anything down.
func (p *Set) HasSynced() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.complete || p.cfg.Selector == ""
}

// otherInstances returns the names and addresses of the peers. Peers that are not ready
// are included, because they may have requests. Those on unreachable nodes are taken for dead, unless
// Kubernetes says the same of this instance, which is alive.
func (p *Set) otherInstances() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]string{}
	for name, peer := range p.running {
		dead := peer.nodeUnreachable && !p.running[p.cfg.Identity].nodeUnreachable || !peer.stopBy.IsZero() && time.Since(peer.stopBy) >= deletedPodGrace
		if name != p.cfg.Identity && !dead {
			all[name] = peer.address
		}
	}
	return all
}

// Addresses returns host:port of the metrics of each other instance, sorted.
func (p *Set) Addresses() []string {
	var all []string
	for _, address := range p.otherInstances() {
		all = append(all, address)
	}
	slices.Sort(all)
	return all
}

// InstanceRank returns the number of instances, and the rank of this one among them by name, from 0.
func (p *Set) InstanceRank() (rank, instances int) {
	others := p.otherInstances()
	for name := range others {
		if name < p.cfg.Identity {
			rank++
		}
	}
	return rank, len(others) + 1
}

// SameVersionSince returns since when all instances are known to run the same image. While they do not, that is now.
func (p *Set) SameVersionSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checkImages()
	return p.lastMixed
}

// checkImages must be called before an instance is forgotten. The caller holds the lock.
func (p *Set) checkImages() {
	for _, peer := range p.running {
		if peer.images != p.running[p.cfg.Identity].images {
			p.lastMixed = time.Now()
		}
	}
}

// parse returns false if the pod does not run.
func (p *Set) parse(pod *corev1.Pod) (parsed peer, ok bool) {
	if pod.Status.PodIP == "" || !hasRunningContainer(pod) {
		return peer{}, false
	}
	parsed.address = net.JoinHostPort(pod.Status.PodIP, strconv.Itoa(p.cfg.Port))
	for _, c := range pod.Spec.Containers {
		parsed.images += c.Image + " "
	}
	if pod.DeletionTimestamp != nil {
		parsed.stopBy = pod.DeletionTimestamp.Time
	}
	for _, ip := range pod.Status.PodIPs {
		parsed.ips = append(parsed.ips, ip.IP)
	}
	parsed.ready, parsed.nodeUnreachable, parsed.podAddresses = pods.IsReady(pod), pods.IsNodeUnreachable(pod), pods.ExclusiveAddresses(pod)
	return parsed, true
}

// hasRunningContainer is false for a pod that has crashed, which has no requests.
func hasRunningContainer(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodRunning && slices.ContainsFunc(pod.Status.ContainerStatuses,
		func(c corev1.ContainerStatus) bool { return c.State.Running != nil })
}

func (p *Set) putOrRemove(name string, parsed peer, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checkImages()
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

func (p *Set) notify() {
	if p.OnChange != nil {
		p.OnChange()
	}
}

func (p *Set) remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checkImages()
	delete(p.running, name)
	p.notify()
}

func (p *Set) names() (all []types.NamespacedName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := range p.running {
		all = append(all, types.NamespacedName{Namespace: p.cfg.Namespace, Name: name})
	}
	return all
}

func (p *Set) markListed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.complete = true
	p.notify()
}

// ServingAddresses returns the addresses of the instances of weir that accept connections of Services, by
// family.
func (p *Set) ServingAddresses() map[discoveryv1.AddressType][]string {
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

// servingCandidates returns the addresses of the other instances that should accept connections of Services.
func (p *Set) servingCandidates() (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, peer := range p.running {
		if name != p.cfg.Identity && peer.canServe() {
			all = append(all, peer.ips...)
		}
	}
	return all
}

func (p *Set) setUnreachable(ip string, unreachable bool) {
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

// OwnAddresses returns those of this instance. replaceable reports whether another one accepts
// connections of Services.
func (p *Set) OwnAddresses() (own []string, replaceable bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, peer := range p.running {
		replaceable = replaceable || name != p.cfg.Identity && peer.canServe()
	}
	return p.own, replaceable
}

// Store receives the pods of all instances.
func (p *Set) Store() client.Store[corev1.Pod] {
	return client.Store[corev1.Pod]{
		Resource: "pods", Scope: p.cfg.Namespace, Labels: p.cfg.Selector, Fields: pods.LiveFieldSelector,
		Read: func(pod *corev1.Pod) func() {
			name := pod.Name
			parsed, ok := p.parse(pod)
			return func() { p.putOrRemove(name, parsed, ok) }
		},
		Remove:   func(name types.NamespacedName) { p.remove(name.Name) },
		Stored:   p.names,
		OnListed: p.markListed,
	}
}

// PodAddresses returns the addresses that the instances do not share with their nodes, sorted.
func (p *Set) PodAddresses() (all []netip.Prefix) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range p.running {
		all = append(all, peer.podAddresses...)
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	return all
}
