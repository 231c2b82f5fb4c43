package server

import (
	"cmp"
	"context"
	"net/netip"
	"os"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The commands that the chart uses when it is uninstalled.
const DeleteSlicesCommand, StartFunctionsCommand = "delete-endpointslices", "start-functions"

// provider runs the functions.
type provider interface {
	// DrainPods is autoscaler.Config.DrainPods.
	DrainPods(ctx context.Context, ref function.Ref, names []string) error
	dispatch.Provider
	api.Scaler
	autoscaler.Provider
	// Run keeps the functions in the Fleet up to date until ctx is done.
	Run(ctx context.Context, f *fleet.Fleet) error
}

// clusterProvider is a provider that several instances of weir can share, and that accepts deployments.
type clusterProvider interface {
	api.Deployer
	// WhyNotServed returns why this weir does not serve a namespace, or "".
	WhyNotServed(namespace string) string
	// InstanceRank returns the rank of this instance, from 0, and the number of instances in its release.
	InstanceRank() (rank, instances int)
	// OwnIP returns the address of this instance's pod, or "" if it has none or that is not known yet.
	OwnIP() string
	// SameVersionSince is gateway.Config.SameVersionSince.
	SameVersionSince() time.Time
	// IsSoleInstance reports whether the other instances are known, and whether there are none.
	IsSoleInstance() (known, alone bool)
	// AwaitEndpointRemoval returns when the Services of functions no longer route to this instance.
	AwaitEndpointRemoval(ctx context.Context)
	// PrepareScaleToZero is autoscaler.Config.PrepareZero.
	PrepareScaleToZero(ctx context.Context, ref function.Ref) (time.Time, error)
	// CountRequestsWith sets the source of the number of requests that a function has had through this instance.
	CountRequestsWith(func(function.Ref) uint64)
	// IgnoredPeers returns the addresses whose traffic no observer counts.
	IgnoredPeers() []netip.Prefix
	// PodNameByIP returns NAME.NAMESPACE of the pod with an address, or "".
	PodNameByIP(netip.Addr) string
}

// backend is a provider with its optional abilities. They are assigned where the provider is
// created, not found by type assertion, so that the compiler notices a missing method.
type backend struct {
	provider  provider
	logs      api.LogReader   // nil if cluster reads them
	cluster   clusterProvider // nil for the local provider
	local     *local.Provider // nil for Kubernetes
	namespace string          // of functions that are called without one
}

func (w *Server) newBackend() (backend, error) {
	s, o := w.config, w.options
	if s.Provider != "local" {
		return kubeBackend(s, o)
	}
	namespace := cmp.Or(s.Namespace, "default")
	state, _ := StateDir() // without it, sizes are not stored
	cfg := local.Config{
		Stack: s.Stack, Namespace: namespace, Fwatchdog: s.Fwatchdog, CacheDir: cmp.Or(s.DataDir, state),
		Environ: os.Environ(), TempDir: os.TempDir(), Log: o.Log, Output: o.Output, HoldTime: s.HoldTimeout, GatewayURL: w.GatewayURL,
		Uses: func() map[function.Ref]autoscaler.Usage { return w.autoscaler.Usages() }, // which is created later
	}
	if o.Local != nil {
		o.Local(&cfg)
	}
	p, err := local.New(cfg)
	if err != nil {
		return backend{}, err
	}
	return backend{provider: p, logs: p, local: p, namespace: namespace}, nil
}

// RejectStack is local.Provider.RejectStack. It needs the local provider.
func (w *Server) RejectStack(err error) { w.local.RejectStack(err) }

// DirectoriesInUse is local.Provider.DirectoriesInUse. It needs the local provider.
func (w *Server) DirectoriesInUse() []string { return w.local.DirectoriesInUse() }

// IsHibernationEnabled reports whether the idle handlers of a function hibernate.
func (w *Server) IsHibernationEnabled(ref function.Ref) bool {
	e := w.fleet.Get(ref)
	return e != nil && e.Function().Hibernation.After > 0
}
