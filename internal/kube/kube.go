// Package kube runs functions on Kubernetes: Deployments and StatefulSets that
// are marked as functions by an annotation or label. It watches them, their pods
// and HorizontalPodAutoscalers, and changes replicas through the Scale subresource. Provider also
// connects the packages client, leases, peers, services and deploy, none of which knows it.
//
// If a function has a pod, requests to it cause no requests to the API server.
package kube

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/deploy"
	"github.com/weir-run/weir/internal/kube/leases"
	"github.com/weir-run/weir/internal/kube/peers"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Config configures a Provider.
type Config struct {
	Log *slog.Logger
	// Kubeconfig is the path of a kubeconfig file. If empty, the pod's service
	// account is used.
	Kubeconfig string
	// Namespace is the namespace of weir itself: of the Lease and the peers.
	Namespace string
	// Namespaces are the namespaces of the functions. Empty means Namespace
	// alone, a "*" among them means all namespaces.
	// weir watches all their pods, because any Deployment can become a function at any time.
	Namespaces []string
	// Identity is the name of weir's own pod, and its holder name in the Lease.
	Identity string
	// Lease is the name of the Lease.
	Lease string
	// Peers is a label selector for the pods of all instances of weir that serve together,
	// in Namespace; PeerPort is the port of their metrics. With an empty selector
	// this instance has no peers.
	Peers    string
	PeerPort int
	// Services says for which functions weir accepts the connections to their own Services while no
	// pod is ready. It requires the permission to write EndpointSlices.
	Services ServiceMode
	// IgnorePeers are addresses whose traffic no observer counts. Neither does it count that of
	// Prometheus in Namespaces and in PrometheusNamespaces.
	IgnorePeers          []netip.Prefix
	PrometheusNamespaces []string
	// PullPolicy is that of images that are named by a tag, for functions that weir deploys. Empty means
	// Always.
	PullPolicy string
	// GatewayURL is where the functions that weir deploys reach it. It is empty if that is unknown.
	GatewayURL string
	// Version is weir's version, for the user agent.
	Version string
}

// ServiceMode selects functions by their setting weir/service.
type ServiceMode string

// The values of ServiceMode.
const (
	NoServices        ServiceMode = "off"
	AnnotatedServices ServiceMode = "annotated" // functions that have the setting
	AllServices       ServiceMode = "all"       // all functions but those with weir/service: none
)

// DefaultPeerPort is the default port of weir's metrics.
const DefaultPeerPort = 8082

// Provider runs the functions of a cluster, for weir's gateway and autoscaler.
type Provider struct {
	*deploy.Deployer
	cfg             Config
	scopes          []string
	errors          *client.ErrorLog
	watcher         client.WatchConfig
	cache           *objectCache
	events          *client.EventSender
	election        *leases.Election
	peers           *peers.Set
	prometheus      prometheusPods
	namespaceLeases *leases.NamespaceOwnership
	services        *services.Reconciler       // nil for NoServices
	api             atomic.Pointer[client.API] // nil until connected
	// logStreams has an element for each pod whose logs are being read.
	logStreams chan struct{}
	records    map[string]*recordWriter  // by scope
	requests   func(function.Ref) uint64 // see CountRequestsWith
}

// New checks the Config. It reads no file and opens no connection; Run does.
func New(cfg Config) (*Provider, error) {
	cfg.Lease = cmp.Or(cfg.Lease, "weir")
	cfg.PeerPort = cmp.Or(cfg.PeerPort, DefaultPeerPort)
	cfg.Version = cmp.Or(cfg.Version, "unknown")
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Namespace == "" || cfg.Identity == "" {
		return nil, fmt.Errorf("kubernetes: weir's own namespace is %q and its pod's name is %q: both are required", cfg.Namespace, cfg.Identity)
	}
	scopes, err := scopesOf(cfg)
	if err != nil {
		return nil, err
	}
	if _, err := labels.Parse(cfg.Peers); err != nil {
		return nil, fmt.Errorf("kubernetes: invalid label selector for weir's own pods %q: %w", cfg.Peers, err)
	}
	client.RedirectKlog(cfg.Log)
	p := &Provider{cfg: cfg, scopes: scopes, errors: client.NewErrorLog(cfg.Log), logStreams: make(chan struct{}, maxLogStreams)}
	p.requests = func(function.Ref) uint64 { return 0 }
	p.events = client.NewEventSender(p.errors)
	installation := leases.Config{Log: cfg.Log, Errors: p.errors, Namespace: cfg.Namespace, Lease: cfg.Lease, Identity: cfg.Identity}
	p.election = leases.NewElection(installation)
	p.peers = peers.New(peers.Config{Namespace: cfg.Namespace, Selector: cfg.Peers, Identity: cfg.Identity, Port: cfg.PeerPort})
	p.prometheus.pods = map[types.NamespacedName][]netip.Prefix{}
	p.cache = newObjectCache(cfg.Log, scopes, p.sendEventIfLeader)
	p.watcher = client.WatchConfig{Errors: p.errors, WasRead: p.cache.hasListedWorkloadsAndPods, OnUnreadable: p.cache.markUnreadable}
	p.election.OnElected = p.cache.sendPendingWarnings
	p.namespaceLeases = leases.NewNamespaceOwnership(installation, scopes)
	p.namespaceLeases.OnChange = p.refreshServedNamespaces
	p.namespaceLeases.SendEvent = p.sendEventIfLeader
	p.cache.serves, p.namespaceLeases.OnFailure = p.namespaceLeases.Serves, p.cache.markUnreadable
	p.Deployer = p.newDeployer()
	p.records = map[string]*recordWriter{}
	for name, s := range p.cache.scopes {
		p.records[name] = &recordWriter{}
		s.unlisted[kindLeases], s.unlisted[kindReplicaSets], s.unlisted[serviceIndexResource] = true, true, true
	}
	if cfg.Services != NoServices && cfg.Services != "" {
		p.initServiceReconciler()
	}
	return p, nil
}

// refreshServedNamespaces applies a change of the Leases for a namespace, or for client.AllNamespaces.
func (p *Provider) refreshServedNamespaces(namespace string) {
	scope := p.namespaceLeases.ScopeOf(namespace)
	isOwnerKnown := p.namespaceLeases.IsOwnerKnown(scope) // first, so that the records are at least as new
	p.cache.putScaleRecords(scope, storedRecords(p.namespaceLeases.RenewedOwnLease(scope)))
	if isOwnerKnown {
		p.cache.lockAndMarkListed(scope, kindLeases)
	}
	p.cache.refreshServed(namespace)
}

// scopesOf returns the namespaces to watch, without duplicates.
func scopesOf(cfg Config) ([]string, error) {
	if len(cfg.Namespaces) == 0 {
		return []string{cfg.Namespace}, nil
	}
	if slices.Contains(cfg.Namespaces, "*") {
		return []string{client.AllNamespaces}, nil
	}
	var scopes []string
	for _, ns := range cfg.Namespaces {
		if problems := validation.IsDNS1123Label(ns); len(problems) > 0 {
			return nil, fmt.Errorf("kubernetes: invalid namespace %q: %s", ns, strings.Join(problems, "; "))
		}
		if !slices.Contains(scopes, ns) {
			scopes = append(scopes, ns)
		}
	}
	return scopes, nil
}

func (p *Provider) clientConfig() client.Config {
	return client.Config{Log: p.cfg.Log, Kubeconfig: p.cfg.Kubeconfig, Version: p.cfg.Version}
}

// Run puts the functions of the cluster into f and keeps them up to date until
// ctx is done. It must be called once. Errors are logged and retried, never
// returned.
func (p *Provider) Run(ctx context.Context, f *fleet.Fleet) error {
	a := client.Connect(ctx, p.clientConfig(), p.errors)
	if a == nil {
		return nil
	}
	defer a.Close()
	p.cache.setFleet(f)
	p.api.Store(a)
	p.events.Start(ctx, a.Background, p.cfg.Identity)

	var all sync.WaitGroup
	for _, w := range p.watches(a) {
		all.Go(func() { w.Run(ctx) })
	}
	candidacy, resign := context.WithCancel(context.WithoutCancel(ctx))
	all.Go(func() { p.election.Run(candidacy, a.Leases) })
	for _, ns := range p.scopes {
		all.Go(func() { // withdrawRefusedReplicas still writes to these Leases, and needs their current versions
			client.NewWatch(p.watcher, a.Leases.Leases(ns), p.namespaceLeases.Store(ns, p.cache.hasListedWorkloadsAndPods)).Run(candidacy)
		})
		all.Go(func() { p.reconcileScaleRecords(ctx, a, ns) })
	}
	all.Go(func() { p.namespaceLeases.Run(ctx, a.Leases) })
	if p.services != nil {
		all.Go(func() { p.services.Run(ctx, a.EndpointSlices) })
		all.Go(func() { p.peers.CheckHealth(ctx) })
	}
	all.Go(func() { p.scaleOldVersions(ctx, a) })
	all.Go(func() { p.diagnoseStuckWorkloads(ctx, a.Background) })
	<-ctx.Done()
	p.withdrawRefusedReplicas(candidacy)
	resign()
	all.Wait()
	return nil
}

// IsLeader reports whether this instance may scale functions down: it holds the
// Lease and knows its peers.
func (p *Provider) IsLeader() bool { return p.election.IsLeader() && p.peers.HasSynced() }

// Peers returns host:port of the metrics of each other instance.
func (p *Provider) Peers() []string { return p.peers.Addresses() }

// InstanceRank returns the number of instances of weir in this release, and the rank of this one
// among them, from 0. All instances of weir use the same order.
func (p *Provider) InstanceRank() (rank, instances int) { return p.peers.InstanceRank() }

// OwnIP returns the address of this instance's pod, or "" if it has none or that is not known yet.
func (p *Provider) OwnIP() string {
	if own, _ := p.peers.OwnAddresses(); len(own) > 0 {
		return own[0]
	}
	return ""
}

// SameVersionSince returns since when all instances of weir are known to run the same image.
func (p *Provider) SameVersionSince() time.Time { return p.peers.SameVersionSince() }

// IsSoleInstance reports whether the peers are known, and whether there are none.
func (p *Provider) IsSoleInstance() (known, alone bool) {
	return p.peers.HasSynced(), len(p.peers.Addresses()) == 0
}

// WhyNotServed returns why this weir does not serve a namespace, or "". With an empty namespace, it
// returns why weir serves none.
func (p *Provider) WhyNotServed(namespace string) string {
	if namespace != "" {
		return cmp.Or(p.namespaceLeases.Conflict(namespace), p.cache.unreadableReason(namespace))
	}
	text := ""
	for _, scope := range p.scopes {
		text = cmp.Or(p.namespaceLeases.Conflict(scope), p.cache.unreadableReason(scope))
		if text == "" {
			return ""
		}
	}
	return text
}

// Event sends an Event about a function. It never blocks.
func (p *Provider) Event(ref function.Ref, e function.Event) {
	if t, err := p.cache.latestTarget(ref); err == nil {
		p.events.Send(t.objectRef(), e)
	}
}

// sendEventIfLeader sends an Event if this instance is the leader, and returns whether it
// is. It is for Events that otherwise every instance would send.
func (p *Provider) sendEventIfLeader(ref client.ObjectRef, e function.Event) (sent bool) {
	if !p.election.IsLeader() {
		return false
	}
	p.events.Send(ref, e)
	return true
}
