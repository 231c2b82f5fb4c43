package leases

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
)

// Two installations of weir must not scale the same functions. Each has a Lease in every
// namespace that it is configured for, and reads those of the others. helm uninstall could not delete a shared one.
// The oldest Lease counts. An installation for all namespaces has one Lease in its own namespace,
// and leaves namespaces alone that others are configured for by name, because these may not read that Lease.
const (
	renewInterval = 10 * time.Second
	// maxMissedRenewals is how many renewals may be missing before a Lease has expired.
	maxMissedRenewals = 3
	// leaseExpiry is when a Lease has expired even for an instance that has just started. It is longer than
	// the clocks of two nodes differ.
	leaseExpiry = 2 * time.Minute

	componentLabel                                = "app.kubernetes.io/component"
	componentOneNamespace, componentAllNamespaces = "functions", "all-functions"
	namespaceLeaseSelector                        = "app.kubernetes.io/name=weir," + componentLabel + " in (" + componentOneNamespace + "," + componentAllNamespaces + ")"
)

// namespaceLeaseName returns the name of an installation's Leases. Unlike the name of a release, it has a dot.
func namespaceLeaseName(namespace, lease string) string {
	return "functions." + namespace + "." + lease
}

// NamespaceOwnership has the Leases of all installations of weir in the watched namespaces.
type NamespaceOwnership struct {
	cfg    Config
	name   string // of this installation's Leases
	scopes map[string]bool
	// OnChange is called after each change, without the lock. It gets the only namespace whose owner may have
	// changed, or client.AllNamespaces.
	OnChange func(namespace string)
	// SendEvent sends an Event if this instance is the leader, and returns whether it is.
	SendEvent func(client.ObjectRef, function.Event) bool
	// OnFailure is called if a repeated attempt to write the Lease of a scope fails.
	OnFailure func(scope string, err error)
	listed    chan struct{} // has an element after a complete list

	mu  sync.Mutex
	all leaseIndex
	// complete has the scopes whose Leases were listed; denied those in which weir has no
	// permission to read them or to write its own, and does not wait for it.
	complete, denied map[string]bool
	// held has the scopes with a recent Lease of this installation. One that the chart
	// created, or that is left from an earlier run, does not count.
	held map[string]bool
	// reported is the last log line of each namespace, sent whether its Event was sent.
	reported map[string]string
	sent     map[string]bool
}

type namespaceLease struct {
	lease  *coordinationv1.Lease
	seen   time.Time // when the last renewal was received
	missed int       // the renewals since then
}

// NewNamespaceOwnership returns the Leases for these scopes. The caller sets the callbacks before Run.
func NewNamespaceOwnership(cfg Config, scopes []string) *NamespaceOwnership {
	c := &NamespaceOwnership{
		cfg: cfg, name: namespaceLeaseName(cfg.Namespace, cfg.Lease), scopes: map[string]bool{}, listed: make(chan struct{}, 1),
		all: newLeaseIndex(), complete: map[string]bool{}, denied: map[string]bool{}, held: map[string]bool{}, reported: map[string]string{}, sent: map[string]bool{},
	}
	for _, scope := range scopes {
		c.scopes[scope] = true
	}
	return c
}

func (c *namespaceLease) renewTime() time.Time {
	if t := c.lease.Spec.RenewTime; t != nil {
		return t.Time
	}
	return time.Time{}
}

// acquireTime is later than all others if the Lease was never written.
func (c *namespaceLease) acquireTime() time.Time {
	if t := c.lease.Spec.AcquireTime; t != nil {
		return t.Time
	}
	return time.Unix(math.MaxInt32, 0)
}

// coversAllNamespaces reports whether the Lease is for all namespaces.
func (c *namespaceLease) coversAllNamespaces() bool {
	return c.lease.Labels[componentLabel] == componentAllNamespaces
}

// holder names the installation as NAMESPACE/RELEASE.
func (c *namespaceLease) holder() string {
	namespace, release, _ := strings.Cut(strings.TrimPrefix(c.lease.Name, "functions."), ".")
	return namespace + "/" + release
}

// comparePrecedence orders Leases by precedence.
func comparePrecedence(a, b *namespaceLease) int {
	if a.coversAllNamespaces() != b.coversAllNamespaces() {
		if b.coversAllNamespaces() {
			return -1
		}
		return 1
	}
	return cmp.Or(a.acquireTime().Compare(b.acquireTime()), cmp.Compare(a.lease.Name, b.lease.Name))
}

// ownLeaseName returns the name of this installation's Lease for a scope.
func (c *NamespaceOwnership) ownLeaseName(scope string) types.NamespacedName {
	return types.NamespacedName{Namespace: cmp.Or(scope, c.cfg.Namespace), Name: c.name}
}

// ScopeOf returns the scope that a namespace belongs to.
func (c *NamespaceOwnership) ScopeOf(namespace string) string {
	if c.scopes[namespace] {
		return namespace
	}
	return client.AllNamespaces
}

// isOwnerKnownLocked is IsOwnerKnown for a caller with the lock.
func (c *NamespaceOwnership) isOwnerKnownLocked(scope string) bool {
	return c.denied[scope] || c.complete[scope] && c.held[scope]
}

// IsOwnerKnown reports whether it is known who serves the namespaces of a scope.
func (c *NamespaceOwnership) IsOwnerKnown(scope string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isOwnerKnownLocked(scope)
}

// unexpiredLeases returns the Leases for a namespace that have not expired, by precedence. The caller
// holds the lock.
func (c *NamespaceOwnership) unexpiredLeases(namespace string) (all []*namespaceLease) {
	scope := c.ScopeOf(namespace)
	if own := c.all.get(c.ownLeaseName(scope)); own != nil {
		all = append(all, own)
	}
	isRival := func(it *namespaceLease) bool { return it.lease.Name != c.name && it.missed < maxMissedRenewals }
	for _, it := range c.all.byNamespace[namespace] {
		if isRival(it) && !it.coversAllNamespaces() {
			all = append(all, it)
		}
	}
	for _, it := range c.all.wide {
		if isRival(it) && scope == client.AllNamespaces {
			all = append(all, it)
		}
	}
	slices.SortFunc(all, comparePrecedence)
	return all
}

// Serves reports whether this installation serves a namespace.
func (c *NamespaceOwnership) Serves(namespace string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.unexpiredLeases(namespace)
	return c.isOwnerKnownLocked(c.ScopeOf(namespace)) && (len(all) == 0 || all[0].lease.Name == c.name)
}

// Conflict returns why this weir does not serve a namespace, or "".
func (c *NamespaceOwnership) Conflict(namespace string) (reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conflictLocked(namespace)
}

func (c *NamespaceOwnership) conflictLocked(namespace string) (reason string) {
	all := c.unexpiredLeases(namespace)
	if !c.isOwnerKnownLocked(c.ScopeOf(namespace)) || len(all) == 0 || all[0].lease.Name == c.name {
		return ""
	}
	return fmt.Sprintf("namespace %s is served by another installation of weir, %s. This one, %s/%s, leaves it alone: uninstall one of them, or give them different namespaces",
		cmp.Or(namespace, "*"), all[0].holder(), c.cfg.Namespace, c.cfg.Lease)
}

// reachOf returns the namespace whose owner a stored Lease decides, or client.AllNamespaces. The caller holds the lock.
func (c *NamespaceOwnership) reachOf(name types.NamespacedName) string {
	scope := c.ScopeOf(name.Namespace)
	if name == c.ownLeaseName(scope) || c.all.wide[name] != nil {
		return scope
	}
	return name.Namespace
}

// Put stores a Lease that the watch has reported, or that weir has written.
func (c *NamespaceOwnership) Put(lease *coordinationv1.Lease) {
	c.mu.Lock()
	name := client.NameOf(lease)
	before, reach := c.all.get(name), c.reachOf(name)
	if before == nil || before.lease.ResourceVersion != lease.ResourceVersion {
		it := &namespaceLease{lease: lease, seen: time.Now()}
		switch {
		case before != nil && before.renewTime().Equal(it.renewTime()): // another change, such as of a label
			it.missed = before.missed
		case before == nil && time.Since(it.renewTime()) > leaseExpiry:
			it.missed = maxMissedRenewals
		}
		c.all.put(it)
		if scope := c.ScopeOf(name.Namespace); name == c.ownLeaseName(scope) && time.Since(it.renewTime()) < maxMissedRenewals*renewInterval {
			c.held[scope] = true
		}
	}
	if c.reachOf(name) != reach { // it has begun or ceased to cover all namespaces
		reach = client.AllNamespaces
	}
	c.mu.Unlock()
	c.OnChange(reach)
}

// remove keeps this installation's own Leases: while weir is uninstalled, it finishes its requests.
func (c *NamespaceOwnership) remove(name types.NamespacedName) {
	c.mu.Lock()
	reach := c.reachOf(name)
	if it := c.all.get(name); it != nil && name.Name == c.name {
		again := it.lease.DeepCopy()
		again.ResourceVersion, again.UID = "", ""
		c.all.put(&namespaceLease{lease: again})
	} else {
		c.all.delete(name)
	}
	c.mu.Unlock()
	c.OnChange(reach)
}

// storedNames returns the names of the Leases in a scope.
func (c *NamespaceOwnership) storedNames(scope string) (names []types.NamespacedName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for it := range c.all.in(scope) {
		names = append(names, client.NameOf(it.lease))
	}
	return names
}

// markListed is called after a complete list of a scope.
func (c *NamespaceOwnership) markListed(scope string) {
	c.mu.Lock()
	c.complete[scope] = true
	c.mu.Unlock()
	select {
	case c.listed <- struct{}{}:
	default:
	}
	c.OnChange(scope)
}

// markForbidden is called if weir lacks a permission for the Leases of a scope, or if its namespace is deleted.
func (c *NamespaceOwnership) markForbidden(scope string) {
	c.mu.Lock()
	c.denied[scope] = true
	c.mu.Unlock()
	c.OnChange(scope)
}

// Run renews the Leases of this installation until ctx is done.
func (c *NamespaceOwnership) Run(ctx context.Context, api coordinationclient.LeasesGetter) {
	ticker := time.NewTicker(renewInterval)
	defer ticker.Stop()
	for intervalPassed := false; ; {
		var all sync.WaitGroup
		for scope := range c.scopes {
			all.Go(func() { c.Renew(ctx, api, scope, intervalPassed) })
		}
		all.Wait()
		c.reportConflicts()
		select {
		case <-ctx.Done():
			return
		case <-c.listed:
			intervalPassed = false
		case <-ticker.C:
			intervalPassed = true
		}
	}
}

// Renew renews the Lease for a scope, unless another instance of this installation has just done it.
// If an interval has passed, it counts the missing renewals of others, but not while the API
// server is unavailable, because they cannot renew either.
func (c *NamespaceOwnership) Renew(ctx context.Context, api coordinationclient.LeasesGetter, scope string, intervalPassed bool) {
	c.mu.Lock()
	name := c.ownLeaseName(scope)
	own, complete, held, denied := c.all.get(name), c.complete[scope], c.held[scope], c.denied[scope]
	c.mu.Unlock()
	if !complete {
		return
	}
	if own == nil || time.Since(own.seen) > renewInterval/2 || !held {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		// Update also creates the Lease: see createByPutLeasesGetter.
		written, err := api.Leases(name.Namespace).Update(ctx, c.renewedLease(scope, own), metav1.UpdateOptions{})
		if err == nil && denied { // its watch may not be back yet
			c.Put(written)
		}
		verb := "update"
		if own == nil || own.lease.ResourceVersion == "" {
			verb = "create"
		}
		if apierrors.IsConflict(err) || apierrors.IsInvalid(err) {
			err = nil // another instance of this installation has renewed or created it
		}
		deleted := apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) // the namespace
		if c.cfg.Errors.Observe(client.APIRequest{Verb: verb, Resource: RBACResource, Namespace: name.Namespace}, err) || deleted {
			c.markForbidden(scope)
		}
		if err != nil && !apierrors.IsForbidden(err) {
			if intervalPassed {
				c.OnFailure(scope, err)
			}
			return
		}
	}
	if intervalPassed {
		c.countMissedRenewals(scope)
	}
}

// countMissedRenewals lets the Leases of other installations in a scope age by one interval.
func (c *NamespaceOwnership) countMissedRenewals(scope string) {
	c.mu.Lock()
	for it := range c.all.in(scope) {
		if it.lease.Name != c.name {
			it.missed++
		}
	}
	c.mu.Unlock()
	c.OnChange(scope)
}

// renewedLease returns the Lease to write. An expired Lease gets a new time of acquisition, so that it
// does not take the namespace from an installation that has served it meanwhile.
func (c *NamespaceOwnership) renewedLease(scope string, own *namespaceLease) *coordinationv1.Lease {
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: c.name, Namespace: c.ownLeaseName(scope).Namespace}}
	if own != nil {
		lease = own.lease.DeepCopy()
	}
	component := componentOneNamespace
	if scope == client.AllNamespaces {
		component = componentAllNamespaces
	}
	if lease.Labels == nil {
		lease.Labels = map[string]string{}
	}
	maps.Copy(lease.Labels, map[string]string{"app.kubernetes.io/name": "weir", componentLabel: component})
	now, seconds := metav1.NowMicro(), int32(maxMissedRenewals*renewInterval/time.Second)
	if own == nil || time.Since(own.renewTime()) > maxMissedRenewals*renewInterval || lease.Spec.AcquireTime == nil {
		lease.Spec.AcquireTime = &now
	}
	lease.Spec.HolderIdentity, lease.Spec.RenewTime, lease.Spec.LeaseDurationSeconds = &c.cfg.Identity, &now, &seconds
	return lease
}

// reportConflicts logs conflicts with other installations, and sends an Event about this installation's Lease.
func (c *NamespaceOwnership) reportConflicts() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for scope := range c.scopes {
		if !c.isOwnerKnownLocked(scope) {
			continue
		}
		text := c.conflictLocked(scope)
		for _, it := range c.unexpiredLeases(scope) {
			if text == "" && it.lease.Name != c.name {
				text = fmt.Sprintf("another installation of weir, %s, is also configured for namespace %s, and leaves it alone", it.holder(), cmp.Or(scope, "*"))
			}
		}
		if text != c.reported[scope] {
			c.reported[scope], c.sent[scope] = text, false
			if text != "" {
				c.cfg.Log.Warn(text)
			} else {
				c.cfg.Log.Info("no other installation of weir is configured for the namespace any more", "namespace", cmp.Or(scope, "*"))
			}
		}
		if own := c.all.get(c.ownLeaseName(scope)); text != "" && !c.sent[scope] && own != nil {
			ref := client.ObjectRef{Kind: client.LeaseKind, Namespace: own.lease.Namespace, Name: c.name, UID: own.lease.UID}
			c.sent[scope] = c.SendEvent(ref, function.Event{Warning: true, Reason: "SeveralWeirs", Message: text})
		}
	}
	c.logUnservedNamespaces()
}

// logUnservedNamespaces logs which namespaces an installation for all of them does not serve.
func (c *NamespaceOwnership) logUnservedNamespaces() {
	for it := range c.all.in(client.AllNamespaces) {
		namespace := it.lease.Namespace
		text := c.conflictLocked(namespace)
		if it.coversAllNamespaces() || c.ScopeOf(namespace) != client.AllNamespaces || text == c.reported[namespace] {
			continue
		}
		c.reported[namespace] = text
		if text != "" {
			c.cfg.Log.Info(text)
		}
	}
}

// Store receives the Leases of a scope. wasRead reports whether weir has been able to read other objects in it.
func (c *NamespaceOwnership) Store(scope string, wasRead func(scope string) bool) client.Store[coordinationv1.Lease] {
	return client.Store[coordinationv1.Lease]{
		Resource: RBACResource, Scope: scope, Labels: namespaceLeaseSelector,
		Read:     func(l *coordinationv1.Lease) func() { return func() { c.Put(l) } },
		Remove:   c.remove,
		Stored:   func() []types.NamespacedName { return c.storedNames(scope) },
		OnListed: func() { c.markListed(scope) },
		OnDenied: func() { c.markForbidden(scope) },
		OnStale: func(stale bool) {
			if stale && wasRead(scope) {
				c.markForbidden(scope)
			}
		},
	}
}

// RenewedOwnLease returns this installation's Lease for a scope, renewed. It returns nil if weir may not write it.
func (c *NamespaceOwnership) RenewedOwnLease(scope string) *coordinationv1.Lease {
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.all.get(c.ownLeaseName(scope))
	if own == nil || c.denied[scope] && time.Since(own.renewTime()) > maxMissedRenewals*renewInterval {
		return nil
	}
	return c.renewedLease(scope, own)
}
