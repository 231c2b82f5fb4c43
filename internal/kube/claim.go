package kube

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
// namespace that it is configured for, which is its claim, and reads the claims of the others.
// The oldest claim counts. An installation for all namespaces has one claim in its own namespace,
// and leaves namespaces alone that others are configured for by name.
const (
	claimInterval = 10 * time.Second
	// maxMissedRenewals is how many renewals may be missing before a claim has expired.
	maxMissedRenewals = 3
	// oldClaim is when a claim has expired even for an instance that has just started. It is longer than
	// the clocks of two nodes differ.
	oldClaim = 2 * time.Minute

	componentLabel     = "app.kubernetes.io/component"
	claimOne, claimAll = "functions", "all-functions"
	claimSelector      = "app.kubernetes.io/name=weir," + componentLabel + " in (" + claimOne + "," + claimAll + ")"
	leaseResource      = "leases.coordination.k8s.io"
)

// claimName returns the name of an installation's claims. Unlike the name of a release, it has a dot.
func claimName(namespace, lease string) string { return "functions." + namespace + "." + lease }

// claims has the claims of all installations of weir in the watched namespaces.
type claims struct {
	cfg    Config
	name   string // of this installation's claims
	scopes []string
	errors *client.ErrorLog
	// onChange is called after each change, without the lock. sendEvent is that of the view.
	onChange  func()
	sendEvent func(client.ObjectRef, function.Event) bool
	// onFailure is called if a repeated attempt to write the claim of a scope fails.
	onFailure func(scope string, err error)
	listed    chan struct{} // has an element after a complete list

	mu  sync.Mutex
	all map[types.NamespacedName]*claim
	// complete has the scopes whose claims were listed; denied those in which weir has no
	// permission to read them or to write its own, and does not wait for it.
	complete, denied map[string]bool
	// claimed has the scopes with a recent claim of this installation. A Lease that the chart
	// created, or that is left from an earlier run, is none.
	claimed map[string]bool
	// reported is the last log line of each namespace, sent whether its Event was sent.
	reported map[string]string
	sent     map[string]bool
}

type claim struct {
	lease  *coordinationv1.Lease
	seen   time.Time // when the last renewal was received
	missed int       // the renewals since then
}

func newClaims(cfg Config, scopes []string, errors *client.ErrorLog) *claims {
	return &claims{
		cfg: cfg, name: claimName(cfg.Namespace, cfg.Lease), scopes: scopes, errors: errors, listed: make(chan struct{}, 1),
		all: map[types.NamespacedName]*claim{}, complete: map[string]bool{}, denied: map[string]bool{}, claimed: map[string]bool{}, reported: map[string]string{}, sent: map[string]bool{},
	}
}

func (c *claim) renewed() time.Time {
	if t := c.lease.Spec.RenewTime; t != nil {
		return t.Time
	}
	return time.Time{}
}

// acquired is later than all others if the claim was never written.
func (c *claim) acquired() time.Time {
	if t := c.lease.Spec.AcquireTime; t != nil {
		return t.Time
	}
	return time.Unix(math.MaxInt32, 0)
}

// forAll reports whether the claim is for all namespaces.
func (c *claim) forAll() bool { return c.lease.Labels[componentLabel] == claimAll }

// holder names the installation as NAMESPACE/RELEASE.
func (c *claim) holder() string {
	namespace, release, _ := strings.Cut(strings.TrimPrefix(c.lease.Name, "functions."), ".")
	return namespace + "/" + release
}

// compareClaims orders claims by precedence.
func compareClaims(a, b *claim) int {
	if a.forAll() != b.forAll() {
		if b.forAll() {
			return -1
		}
		return 1
	}
	return cmp.Or(a.acquired().Compare(b.acquired()), cmp.Compare(a.lease.Name, b.lease.Name))
}

// own returns the name of this installation's claim for a scope.
func (c *claims) own(scope string) types.NamespacedName {
	return types.NamespacedName{Namespace: cmp.Or(scope, c.cfg.Namespace), Name: c.name}
}

func (c *claims) scopeOf(namespace string) string {
	if slices.Contains(c.scopes, namespace) {
		return namespace
	}
	return client.AllNamespaces
}

// decided reports whether it is known who serves the namespaces of a scope. The caller holds the lock.
func (c *claims) decided(scope string) bool {
	return c.denied[scope] || c.complete[scope] && c.claimed[scope]
}

func (c *claims) isDecided(scope string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.decided(scope)
}

// inForce returns the claims for a namespace that have not expired, by precedence. The caller
// holds the lock.
func (c *claims) inForce(namespace string) (all []*claim) {
	scope := c.scopeOf(namespace)
	for name, it := range c.all {
		own := name == c.own(scope)
		applies := name.Namespace == namespace && !it.forAll() || scope == client.AllNamespaces && it.forAll()
		if own || applies && name.Name != c.name && it.missed < maxMissedRenewals {
			all = append(all, it)
		}
	}
	slices.SortFunc(all, compareClaims)
	return all
}

// serves reports whether this installation serves a namespace.
func (c *claims) serves(namespace string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.inForce(namespace)
	return c.decided(c.scopeOf(namespace)) && (len(all) == 0 || all[0].lease.Name == c.name)
}

// conflict returns why this weir does not serve a namespace, or "".
func (c *claims) conflict(namespace string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conflictLocked(namespace)
}

func (c *claims) conflictLocked(namespace string) string {
	all := c.inForce(namespace)
	if !c.decided(c.scopeOf(namespace)) || len(all) == 0 || all[0].lease.Name == c.name {
		return ""
	}
	return fmt.Sprintf("namespace %s is served by another installation of weir, %s. This one, %s/%s, leaves it alone: uninstall one of them, or give them different namespaces",
		cmp.Or(namespace, "*"), all[0].holder(), c.cfg.Namespace, c.cfg.Lease)
}

func (c *claims) put(lease *coordinationv1.Lease) {
	c.mu.Lock()
	name := client.NameOf(lease)
	before := c.all[name]
	if before == nil || before.lease.ResourceVersion != lease.ResourceVersion {
		it := &claim{lease: lease, seen: time.Now()}
		switch {
		case before != nil && before.renewed().Equal(it.renewed()): // another change, such as of a label
			it.missed = before.missed
		case before == nil && time.Since(it.renewed()) > oldClaim:
			it.missed = maxMissedRenewals
		}
		c.all[name] = it
		if scope := c.scopeOf(name.Namespace); name == c.own(scope) && time.Since(it.renewed()) < maxMissedRenewals*claimInterval {
			c.claimed[scope] = true
		}
	}
	c.mu.Unlock()
	c.onChange()
}

// remove keeps this installation's own claims: while weir is uninstalled, it finishes its requests.
func (c *claims) remove(name types.NamespacedName) {
	c.mu.Lock()
	if it := c.all[name]; it != nil && name.Name == c.name {
		again := it.lease.DeepCopy()
		again.ResourceVersion, again.UID = "", ""
		c.all[name] = &claim{lease: again}
	} else {
		delete(c.all, name)
	}
	c.mu.Unlock()
	c.onChange()
}

// markListed is called after a complete list of a scope.
func (c *claims) markListed(scope string) {
	c.mu.Lock()
	c.complete[scope] = true
	c.mu.Unlock()
	select {
	case c.listed <- struct{}{}:
	default:
	}
	c.onChange()
}

// deny is called if weir lacks a permission for the claims of a scope, or if its namespace is deleted.
func (c *claims) deny(scope string) {
	c.mu.Lock()
	c.denied[scope] = true
	c.mu.Unlock()
	c.onChange()
}

// run renews the claims of this installation until ctx is done.
func (c *claims) run(ctx context.Context, api coordinationclient.LeasesGetter) {
	ticker := time.NewTicker(claimInterval)
	defer ticker.Stop()
	for passed := false; ; {
		var all sync.WaitGroup
		for _, scope := range c.scopes {
			all.Go(func() { c.renew(ctx, api, scope, passed) })
		}
		all.Wait()
		c.report()
		select {
		case <-ctx.Done():
			return
		case <-c.listed:
			passed = false
		case <-ticker.C:
			passed = true
		}
	}
}

// renew renews the claim for a scope, unless another instance of this installation has just done it.
// If an interval has passed, it counts the missing renewals of others, but not while the API
// server is unavailable, because they cannot renew either.
func (c *claims) renew(ctx context.Context, api coordinationclient.LeasesGetter, scope string, passed bool) {
	c.mu.Lock()
	name := c.own(scope)
	own, complete, claimed, denied := c.all[name], c.complete[scope], c.claimed[scope], c.denied[scope]
	c.mu.Unlock()
	if !complete {
		return
	}
	if own == nil || time.Since(own.seen) > claimInterval/2 || !claimed {
		ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
		defer cancel()
		// Update also creates the Lease: see namedLeases.
		written, err := api.Leases(name.Namespace).Update(ctx, c.renewal(scope, own), metav1.UpdateOptions{})
		if err == nil && denied { // its watch may not be back yet
			c.put(written)
		}
		verb := "update"
		if own == nil || own.lease.ResourceVersion == "" {
			verb = "create"
		}
		if apierrors.IsConflict(err) || apierrors.IsInvalid(err) {
			err = nil // another instance of this installation has renewed or created it
		}
		deleted := apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) // the namespace
		if c.errors.Observe(client.Call{Verb: verb, Resource: leaseResource, Namespace: name.Namespace}, err) || deleted {
			c.deny(scope)
		}
		if err != nil && !apierrors.IsForbidden(err) {
			if passed {
				c.onFailure(scope, err)
			}
			return
		}
	}
	if passed {
		c.mu.Lock()
		for name, it := range c.all {
			if name.Name != c.name && c.scopeOf(name.Namespace) == scope {
				it.missed++
			}
		}
		c.mu.Unlock()
		c.onChange()
	}
}

// renewal returns the Lease to write. An expired claim gets a new time of acquisition, so that it
// does not take the namespace from an installation that has served it meanwhile.
func (c *claims) renewal(scope string, own *claim) *coordinationv1.Lease {
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: c.name, Namespace: c.own(scope).Namespace}}
	if own != nil {
		lease = own.lease.DeepCopy()
	}
	component := claimOne
	if scope == client.AllNamespaces {
		component = claimAll
	}
	if lease.Labels == nil {
		lease.Labels = map[string]string{}
	}
	maps.Copy(lease.Labels, map[string]string{"app.kubernetes.io/name": "weir", componentLabel: component})
	now, seconds := metav1.NowMicro(), int32(maxMissedRenewals*claimInterval/time.Second)
	if own == nil || time.Since(own.renewed()) > maxMissedRenewals*claimInterval || lease.Spec.AcquireTime == nil {
		lease.Spec.AcquireTime = &now
	}
	lease.Spec.HolderIdentity, lease.Spec.RenewTime, lease.Spec.LeaseDurationSeconds = &c.cfg.Identity, &now, &seconds
	return lease
}

// report logs conflicts with other installations, and sends an Event about this installation's claim.
func (c *claims) report() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, scope := range c.scopes {
		if !c.decided(scope) {
			continue
		}
		text := c.conflictLocked(scope)
		for _, it := range c.inForce(scope) {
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
		if own := c.all[c.own(scope)]; text != "" && !c.sent[scope] && own != nil {
			ref := client.ObjectRef{Kind: client.LeaseKind, Namespace: own.lease.Namespace, Name: c.name, UID: own.lease.UID}
			c.sent[scope] = c.sendEvent(ref, function.Event{Warning: true, Reason: "SeveralWeirs", Message: text})
		}
	}
	c.reportOthers()
}

// reportOthers logs which namespaces an installation for all of them does not serve.
func (c *claims) reportOthers() {
	for name, it := range c.all {
		text := c.conflictLocked(name.Namespace)
		if it.forAll() || c.scopeOf(name.Namespace) != client.AllNamespaces || text == c.reported[name.Namespace] {
			continue
		}
		c.reported[name.Namespace] = text
		if text != "" {
			c.cfg.Log.Info(text)
		}
	}
}

// store receives the claims of a scope. wasRead reports whether weir has been able to read other objects in it.
func (c *claims) store(scope string, wasRead func(scope string) bool) client.Store[coordinationv1.Lease] {
	return client.Store[coordinationv1.Lease]{
		Resource: leaseResource, Scope: scope, Labels: claimSelector,
		Read:     func(l *coordinationv1.Lease) func() { return func() { c.put(l) } },
		Remove:   c.remove,
		Stored:   client.LockedKeys(&c.mu, c.all),
		OnListed: func() { c.markListed(scope) },
		OnDenied: func() { c.deny(scope) },
		OnStale: func(stale bool) {
			if stale && wasRead(scope) {
				c.deny(scope)
			}
		},
	}
}
