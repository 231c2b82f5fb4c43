package kube

import (
	"fmt"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/deploy"
)

// New is called by New.
func (p *Provider) newDeployer() *deploy.Deployer {
	return deploy.New(deploy.Config{
		Log: p.cfg.Log, PullPolicy: p.cfg.PullPolicy, GatewayURL: p.cfg.GatewayURL, SendEvent: p.events.Send,
		API: p.apiForNamespace, IsStatefulSet: p.cache.isStatefulSet, HasSeen: p.cache.hasSeenVersion,
	})
}

// apiForNamespace returns the clients if weir serves a namespace.
func (p *Provider) apiForNamespace(namespace string) (*client.API, error) {
	a := p.api.Load()
	if a == nil {
		return nil, fmt.Errorf("%w: not connected to Kubernetes yet", function.ErrUnavailable)
	}
	if namespace == "" {
		return nil, client.UserErrorf(function.ErrInvalid, "the request has no namespace")
	}
	if p.cache.scopeOf(namespace) == nil {
		return nil, client.UserErrorf(function.ErrInvalid, "weir does not serve namespace %q: it serves %s", namespace, strings.Join(p.scopes, ", "))
	}
	if text := p.namespaceLeases.Conflict(namespace); text != "" {
		return nil, client.UserErrorf(function.ErrConflict, "%s", text)
	}
	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	if !p.cache.synced(namespace) {
		return nil, fmt.Errorf("%w: namespace %s not read yet", function.ErrUnavailable, namespace)
	}
	return a, nil
}

// isStatefulSet reports whether the function that is served under a name is a StatefulSet.
func (c *objectCache) isStatefulSet(ref function.Ref) bool {
	t, err := c.latestTarget(ref)
	return err == nil && t.kind == kindStatefulSets
}

// hasSeenVersion reports whether the watch has reported a resource version of a function. It is true for an unknown function.
func (c *objectCache) hasSeenVersion(ref function.Ref, version string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.servedWorkload(ref)
	return w == nil || !client.IsNewerVersion(version, w.version)
}
