package kube

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"runtime"
	"sync"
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
	"k8s.io/klog/v2"

	"github.com/weir-run/weir/internal/base/wait"
)

// Limits for requests to the API server, per second and in a burst. Reads are
// not limited: there are only as many as watches. Scaling and background writes
// have separate limits, so that a wake-up never waits for an Event.
const (
	// 200 functions can be woken at once without waiting.
	scaleQPS, scaleBurst = 50, 200
	// Events and deletion costs may be late.
	backgroundQPS, backgroundBurst = 50, 100
	// EndpointSlices are written when an instance of weir starts or stops, all within seconds.
	sliceQPS, sliceBurst = 200, 200
)

// api holds the clients of the API server.
type api struct {
	// apps, core, autoscaling and leases read and watch. apps and core also deploy functions.
	apps        appsclient.AppsV1Interface
	core        coreclient.CoreV1Interface
	autoscaling autoscalingclient.AutoscalingV2Interface
	leases      coordinationclient.CoordinationV1Interface
	// scaling changes replicas.
	scaling appsclient.AppsV1Interface
	// background writes Events and deletion costs.
	background coreclient.CoreV1Interface
	// slices reads and writes EndpointSlices.
	slices discoveryclient.DiscoveryV1Interface
	// networking reads Ingresses.
	networking networkingclient.NetworkingV1Interface

	transport http.RoundTripper
}

func (a *api) close() { utilnet.CloseIdleConnectionsFor(a.transport) }

// connect creates the clients. It retries until the configuration can be read,
// and returns nil if ctx is done before.
func (p *Provider) connect(ctx context.Context) *api {
	var pause backoff
	for {
		a, err := p.clients()
		if err == nil {
			p.errors.resolve("configuration", "Kubernetes client configured")
			return a
		}
		p.errors.fail("configuration", 0, "no access to Kubernetes configured; retrying", err)
		if !pause.wait(ctx) {
			return nil
		}
	}
}

func (p *Provider) clients() (*api, error) {
	cfg, err := restConfig(p.cfg.Kubeconfig)
	if err != nil {
		return nil, err
	}
	cfg.UserAgent = fmt.Sprintf("weir/%s (%s/%s)", p.cfg.Version, runtime.GOOS, runtime.GOARCH)
	cfg.ContentType = "application/vnd.kubernetes.protobuf"
	cfg.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	cfg.WarningHandlerWithContext = &warningHandler{log: p.cfg.Log}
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
	a := &api{transport: client.Transport}
	var errs [8]error
	a.apps, errs[0] = appsclient.NewForConfigAndClient(reads, client)
	a.core, errs[1] = coreclient.NewForConfigAndClient(reads, client)
	a.autoscaling, errs[2] = autoscalingclient.NewForConfigAndClient(reads, client)
	a.leases, errs[3] = coordinationclient.NewForConfigAndClient(reads, client)
	a.scaling, errs[4] = appsclient.NewForConfigAndClient(scaling, client)
	a.background, errs[5] = coreclient.NewForConfigAndClient(background, client)
	a.slices, errs[6] = discoveryclient.NewForConfigAndClient(limited(sliceQPS, sliceBurst), client)
	a.networking, errs[7] = networkingclient.NewForConfigAndClient(reads, client)
	return a, errors.Join(errs[:]...)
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

var redirectOnce sync.Once

// redirectKlog writes client-go's log lines at level debug, because this package logs the
// important problems itself. klog's logger is global and must not change while in use.
func redirectKlog(log *slog.Logger) {
	redirectOnce.Do(func() { klog.SetSlogLogger(slog.New(debugHandler{log.Handler()})) })
}

// debugHandler changes the level of every record to debug.
type debugHandler struct{ slog.Handler }

// Enabled leaves out the levels below debug, at which client-go logs whole bodies, including those of Secrets.
func (d debugHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelDebug && d.Handler.Enabled(ctx, slog.LevelDebug)
}

func (d debugHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = slog.LevelDebug
	if !d.Handler.Enabled(ctx, r.Level) {
		return nil // klog logs errors without calling Enabled
	}
	return d.Handler.Handle(ctx, r)
}

func (d debugHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return debugHandler{d.Handler.WithAttrs(attrs)}
}

func (d debugHandler) WithGroup(name string) slog.Handler {
	return debugHandler{d.Handler.WithGroup(name)}
}

// backoff waits between attempts: 200 ms, doubling up to 5 s, plus up to half of
// that at random. The maximum is low because requests may be waiting.
type backoff struct{ last time.Duration }

// wait returns false if ctx is done first.
func (b *backoff) wait(ctx context.Context) bool { return wait.For(ctx, b.next()) == nil }

func (b *backoff) next() time.Duration {
	b.last = min(max(2*b.last, 200*time.Millisecond), 5*time.Second)
	return b.last + rand.N(b.last/2+1)
}
