// Package client connects to the API server. It limits the request rate, runs watches, records Events, and translates and
// logs errors. It knows nothing about workloads.
package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"runtime"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	appsclient "k8s.io/client-go/kubernetes/typed/apps/v1"
	autoscalingclient "k8s.io/client-go/kubernetes/typed/autoscaling/v2"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"
	networkingclient "k8s.io/client-go/kubernetes/typed/networking/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/weir-run/weir/internal/base/function"
)

// Limits for requests to the API server, per second and in a burst. Reads are
// not limited: there are only as many as watches. Each kind of write
// has its own limit, so that a wake-up never waits for a reduction or an Event.
const (
	// 1,000 functions can be woken at once without waiting, even if each takes three requests because of a conflict.
	// The limit is only for writes that keep failing. An overloaded API server responds with 429, which client-go obeys.
	scaleQPS, scaleBurst = 200, 3000
	// Nobody waits for a reduction.
	reductionQPS, reductionBurst = 50, 200
	// Events and deletion costs may be late.
	backgroundQPS, backgroundBurst = 50, 100
	// EndpointSlices are written when an instance of weir starts or stops, all within seconds.
	endpointSliceQPS, endpointSliceBurst = 200, 200
)

const (
	// AllNamespaces is the scope of a watch over all namespaces. Every other scope is one namespace.
	AllNamespaces = ""
	// WriteTimeout is the timeout of one write, or of a read that it depends on.
	WriteTimeout = 10 * time.Second
	// FieldManager names weir in the managedFields of objects.
	FieldManager = "weir"
)

// Config says how to reach the API server.
type Config struct {
	Log *slog.Logger
	// Kubeconfig is the path of a kubeconfig file. If empty, the pod's service account is used.
	Kubeconfig string
	// Version is weir's version, for the user agent.
	Version string
}

// API holds the clients of the API server.
type API struct {
	// Apps, Core, Autoscaling and Leases read and watch. Apps and Core also deploy functions.
	Apps        appsclient.AppsV1Interface
	Core        coreclient.CoreV1Interface
	Autoscaling autoscalingclient.AutoscalingV2Interface
	Leases      coordinationclient.CoordinationV1Interface
	// Scaling changes replicas, and Reductions lowers them unless function.CheckExpiry fails.
	Scaling, Reductions appsclient.AppsV1Interface
	// Background writes Events and deletion costs.
	Background coreclient.CoreV1Interface
	// EndpointSlices reads and writes EndpointSlices.
	EndpointSlices discoveryclient.DiscoveryV1Interface
	// Networking reads Ingresses.
	Networking networkingclient.NetworkingV1Interface

	transport http.RoundTripper
}

// Close closes the idle connections.
func (a *API) Close() { utilnet.CloseIdleConnectionsFor(a.transport) }

// Connect creates the clients. It retries until the configuration can be read,
// and returns nil if ctx is done before.
func Connect(ctx context.Context, cfg Config, errs *ErrorLog) *API {
	var pause Backoff
	for {
		a, err := New(cfg)
		if err == nil {
			errs.recordSuccess("configuration", "Kubernetes client configured")
			return a
		}
		errs.RecordFailure("configuration", 0, "no access to Kubernetes configured; retrying", err)
		if !pause.Wait(ctx) {
			return nil
		}
	}
}

// New creates the clients. It reads the configuration, but sends no request.
func New(config Config) (*API, error) {
	cfg, err := restConfig(config.Kubeconfig)
	if err != nil {
		return nil, err
	}
	cfg.UserAgent = fmt.Sprintf("weir/%s (%s/%s)", config.Version, runtime.GOOS, runtime.GOARCH)
	cfg.ContentType = "application/vnd.kubernetes.protobuf"
	cfg.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	cfg.WarningHandlerWithContext = &warningHandler{log: config.Log}
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		return nil, fmt.Errorf("TLS of the API server: %w", err)
	}
	limited := func(qps float32, burst int) *rest.Config {
		c := rest.CopyConfig(cfg)
		c.QPS, c.Burst = qps, burst
		return c
	}
	reads, scaling, background := limited(-1, 0), limited(scaleQPS, scaleBurst), limited(backgroundQPS, backgroundBurst)
	a := &API{transport: client.Transport}
	reductions := rest.CopyConfig(cfg)
	reductions.RateLimiter = expiringLimiter{flowcontrol.NewTokenBucketRateLimiter(reductionQPS, reductionBurst)}
	var errs [9]error
	a.Apps, errs[0] = appsclient.NewForConfigAndClient(reads, client)
	a.Core, errs[1] = coreclient.NewForConfigAndClient(reads, client)
	a.Autoscaling, errs[2] = autoscalingclient.NewForConfigAndClient(reads, client)
	a.Leases, errs[3] = coordinationclient.NewForConfigAndClient(reads, client)
	a.Scaling, errs[4] = appsclient.NewForConfigAndClient(scaling, client)
	a.Background, errs[5] = coreclient.NewForConfigAndClient(background, client)
	a.EndpointSlices, errs[6] = discoveryclient.NewForConfigAndClient(limited(endpointSliceQPS, endpointSliceBurst), client)
	a.Networking, errs[7] = networkingclient.NewForConfigAndClient(reads, client)
	a.Reductions, errs[8] = appsclient.NewForConfigAndClient(reductions, client)
	return a, errors.Join(errs[:]...)
}

// expiringLimiter stops expired requests. client-go calls Wait right before each attempt, also after a 429.
type expiringLimiter struct{ flowcontrol.RateLimiter }

// Wait implements flowcontrol.RateLimiter.
func (l expiringLimiter) Wait(ctx context.Context) error {
	if err := l.RateLimiter.Wait(ctx); err != nil {
		return err
	}
	return function.CheckExpiry(ctx)
}

func restConfig(kubeconfig string) (*rest.Config, error) {
	if kubeconfig == "" {
		cfg, err := rest.InClusterConfig()
		if errors.Is(err, rest.ErrNotInCluster) {
			return nil, errors.New("weir runs outside of a cluster and has no kubeconfig: set WEIR_KUBECONFIG to a kubeconfig file, or WEIR_PROVIDER=local to run without Kubernetes")
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("the pod has no service account token: %w: set automountServiceAccountToken: true for weir's pod", err)
		}
		return cfg, err
	}
	cfg, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(
		&clientcmd.ClientConfigLoadingRules{ExplicitPath: kubeconfig}, &clientcmd.ConfigOverrides{}).ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("read WEIR_KUBECONFIG=%q: %w", kubeconfig, err)
	}
	return cfg, nil
}

// warningHandler gives the API server's warnings to whoever collects them for the request. It logs
// the others, each text once.
type warningHandler struct {
	log    *slog.Logger
	logged function.Warnings
}

func (h *warningHandler) HandleWarningHeaderWithContext(ctx context.Context, _ int, _, text string) {
	if collected := function.WarningsOf(ctx); collected != nil {
		collected.Add(text)
	} else if h.logged.Add(text) {
		h.log.Warn("warning from the API server", "warning", text)
	}
}
