// Package scrape reads the metrics that the autoscaler needs from fwatchdog and from the sidecar, which is called observer.
// The port of a pod may belong to an untrusted program, so sizes and values are limited.
package scrape

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// scrapeTimeout is how long a pod that hangs can delay the evaluation of its
	// function.
	scrapeTimeout = 3 * time.Second
	// maxScrapeBody is much more than the requested metrics need.
	maxScrapeBody = 1 << 20
)

// Counters are a pod's counters at one moment. Totals count from the start of the
// pod.
type Counters struct {
	At time.Time
	// InFlight requests hold a slot; InFlightSeconds is the integral over time.
	// Queued and QueuedSeconds are the same for requests in the pod's queue.
	InFlight, InFlightSeconds float64
	Queued, QueuedSeconds     float64
	// Held is how many of InFlight a resource guard has not let start.
	Held float64
	// HeldSeconds is the total time in which requests of InFlight have waited, and MemorySeconds the part of it for
	// memory. IdleBytes and RequestBytes are the memory that belongs to no request, and the most that one has needed.
	HeldSeconds, MemorySeconds float64
	IdleBytes, RequestBytes    int64
	// MemoryUsage is the share of the memory limit that is in use, or 0 if that is unknown.
	MemoryUsage float64
	// Outdated: fwatchdog holds requests, but is too old to have HeldSeconds.
	Outdated bool
	// Shortage is the resource whose threshold has held requests back for the longest time, or "". ShortageSeconds is that time.
	Shortage        contract.Resource
	ShortageSeconds float64
	// Requests counts responses. Rejected counts those that the watchdog sent
	// because it had no free slot or not enough resources.
	Requests, Rejected float64
	CPUSeconds         float64
	// Served counts the responses that are no rejections of any kind, and Failed those of them with a status of 5xx.
	Served, Failed float64
	// Light requests are in progress, and LightEnded counts their responses. Both are activity, but no load.
	Light, LightEnded float64
	// RestartSeconds is the total time in which new requests had to wait for a restart of the handler.
	RestartSeconds float64
	// Abandoned is how many of InFlight have timed out or lost their client. Crashes counts restarts by handler_restart.
	Abandoned, Crashes float64
	// AbandonedCompleted counts the abandoned requests that the handler has finished without a failure.
	AbandonedCompleted float64
	MemoryPeak         oomlimit.Peak
	// OOMLimit is the limit on requests after repeated OOM kills, or 0. SuggestedInflight is the max_inflight that avoids these kills.
	OOMLimit, SuggestedInflight int
	// RunnableThreads is valid with CountsThreads.
	RunnableThreads int
	CountsThreads   bool
	// MaxInflight is the limit of InFlight; 0 means no limit.
	MaxInflight int
	// LastStart is when a request last started; zero if none ever did.
	LastStart time.Time
	// DrainSeconds is how long requests may run after SIGTERM, 0 if that is unknown. DrainRisk is one of drainRisks, or "".
	DrainSeconds float64
	DrainRisk    string
	// CallDrainSeconds is how long asynchronous calls may run after SIGTERM, 0 if that is unknown. ByShutdownTimeout
	// means that the user has chosen this time, and that the pod's grace period does not shorten it.
	CallDrainSeconds  float64
	ByShutdownTimeout bool
}

// drainRisks are the causes of contract.MetricDrainRisk. Of those that apply, the first is reported.
var drainRisks = []string{contract.DrainRiskStreams, contract.DrainRiskNoExecTimeout, contract.DrainRiskShortShutdownTimeout, contract.DrainRiskWaiting}

// Scraper reads the counters of pods that run fwatchdog.
type Scraper struct {
	client http.Client
}

// metricFamilies are the requested metrics.
var metricFamilies = []string{
	contract.MetricInFlight, contract.MetricInFlightSeconds, contract.MetricQueueDepth, contract.MetricQueueSeconds,
	contract.MetricRequests, contract.MetricRejected, contract.MetricCPUSeconds, contract.MetricMaxInflight,
	contract.MetricLastStart, contract.MetricReady, contract.MetricRequestsHeld, contract.MetricHeldSeconds,
	contract.MetricIdleMemory, contract.MetricRequestMemory, contract.MetricMemoryPeak, contract.MetricLightRequests, contract.MetricLightInFlight,
	contract.MetricDrainSeconds, contract.MetricDrainRisk, contract.MetricRestartSeconds, contract.MetricAbandonedRequests, contract.MetricCrashes,
	contract.MetricCallDrainSeconds, contract.MetricRunnableThreads, contract.MetricShortageSeconds, contract.MetricOOMLimit, contract.MetricSuggestedInflight,
	contract.MetricAbandonedCompleted, contract.MetricResourceUsage,
}

var scrapeQuery = url.Values{"name[]": metricFamilies}.Encode()

// New returns a Scraper that reuses one connection to each pod.
func New() *Scraper {
	return &Scraper{client: http.Client{
		Timeout: scrapeTimeout,
		Transport: &http.Transport{
			DialContext:            (&net.Dialer{Timeout: scrapeTimeout}).DialContext,
			MaxIdleConnsPerHost:    1,
			IdleConnTimeout:        10 * time.Second,
			DisableCompression:     true,
			MaxResponseHeaderBytes: 16 << 10,
			ReadBufferSize:         4 << 10,
			WriteBufferSize:        1 << 10,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Close closes idle connections.
func (s *Scraper) Close() { s.client.CloseIdleConnections() }

// Read reads a pod's counters.
func (s *Scraper) Read(ctx context.Context, pod *fleet.Pod) (Counters, error) {
	u := url.URL{Scheme: "http", Host: pod.Info().MetricsAddr, Path: "/metrics", RawQuery: scrapeQuery}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return Counters{}, fmt.Errorf("metrics of pod %s: %w", pod.Info().Name, err)
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return Counters{}, fmt.Errorf("metrics of pod %s: %w", pod.Info().Name, err)
	}
	defer func() { _ = resp.Body.Close() }()
	at := time.Now()
	if resp.StatusCode != http.StatusOK {
		return Counters{}, fmt.Errorf("metrics of pod %s: %s responded %s", pod.Info().Name, u.Host, resp.Status)
	}
	c, err := ParseCounters(io.LimitReader(resp.Body, maxScrapeBody))
	if err != nil {
		return Counters{}, fmt.Errorf("metrics of pod %s at %s: %w", pod.Info().Name, u.Host, err)
	}
	c.At = at
	return c, nil
}

// ParseCounters reads Prometheus' text format. It ignores unknown metrics, and takes
// missing ones as 0. Only watchdog_ready is required: without it the program is
// not fwatchdog.
func ParseCounters(r io.Reader) (Counters, error) {
	found := sampleLists.Get().(*sampleList)
	defer found.release()
	if err := found.read(r); err != nil {
		return Counters{}, err
	}
	sum := found.sum
	if !found.has(contract.MetricReady) {
		return Counters{}, fmt.Errorf("%s is missing: the port does not belong to fwatchdog", contract.MetricReady)
	}
	c := Counters{
		InFlight: sum(contract.MetricInFlight, nil), InFlightSeconds: sum(contract.MetricInFlightSeconds, nil),
		Queued: sum(contract.MetricQueueDepth, nil), QueuedSeconds: sum(contract.MetricQueueSeconds, nil),
		Requests: sum(contract.MetricRequests, nil), Rejected: sum(contract.MetricRejected, countsAsDemand),
		CPUSeconds: sum(contract.MetricCPUSeconds, nil), Held: sum(contract.MetricRequestsHeld, nil),
		HeldSeconds: sum(contract.MetricHeldSeconds, nil), MemorySeconds: sum(contract.MetricHeldSeconds, isMemoryCause),
		IdleBytes: int64(sum(contract.MetricIdleMemory, nil)), RequestBytes: int64(sum(contract.MetricRequestMemory, nil)),
		Light: sum(contract.MetricLightInFlight, nil), LightEnded: sum(contract.MetricLightRequests, nil),
		RestartSeconds: sum(contract.MetricRestartSeconds, nil),
		Abandoned:      sum(contract.MetricAbandonedRequests, nil), Crashes: sum(contract.MetricCrashes, nil),
		// If the limit is automatic this is its present value, not its maximum:
		// the load that the pod is known to handle.
		MaxInflight: int(min(sum(contract.MetricMaxInflight, nil), 1e9)),
	}
	if sum(contract.MetricDrainRisk, nil) == 0 { // a newer fwatchdog may know more causes
		c.DrainSeconds = sum(contract.MetricDrainSeconds, nil)
	}
	for _, risk := range drainRisks {
		if sum(contract.MetricDrainRisk, func(cause string) bool { return cause == risk }) > 0 {
			c.DrainRisk = risk
			break
		}
	}
	for resource := range contract.Resources() {
		if seconds := sum(contract.MetricShortageSeconds, func(label string) bool { return label == string(resource) }); seconds > c.ShortageSeconds {
			c.Shortage = resource
			c.ShortageSeconds = seconds
		}
	}
	c.RunnableThreads, c.CountsThreads = int(min(sum(contract.MetricRunnableThreads, nil), 1e9)), found.has(contract.MetricRunnableThreads)
	c.MemoryPeak = oomlimit.Peak{
		Known: found.has(contract.MetricMemoryPeak),
		Cold:  sum(contract.MetricMemoryPeak, func(base string) bool { return base == contract.PeakBaseCold }),
		Warm:  sum(contract.MetricMemoryPeak, func(base string) bool { return base == contract.PeakBaseWarm }),
	}
	c.MemoryUsage = sum(contract.MetricResourceUsage, isMemoryCause)
	c.Outdated = found.has(contract.MetricRequestsHeld) && !found.has(contract.MetricHeldSeconds)
	c.AbandonedCompleted = sum(contract.MetricAbandonedCompleted, nil)
	c.OOMLimit = int(min(sum(contract.MetricOOMLimit, nil), 1e9))
	c.SuggestedInflight = int(min(sum(contract.MetricSuggestedInflight, nil), 1e9))
	c.CallDrainSeconds = sum(contract.MetricCallDrainSeconds, nil)
	c.ByShutdownTimeout = sum(contract.MetricCallDrainSeconds, func(limit string) bool { return limit == contract.DrainLimitShutdownTimeout }) > 0
	c.Served = c.Requests - sum(contract.MetricRejected, nil)
	c.Failed = max(0, sum(contract.MetricRequests, isServerError)-sum(contract.MetricRejected, rejectsWithServerError))
	if last := sum(contract.MetricLastStart, nil); last > 0 && last < 1e11 {
		c.LastStart = time.Unix(0, int64(last*1e9))
	}
	return c, nil
}

func isMemoryCause(cause string) bool { return cause == string(contract.ResourceMemory) }

func isServerError(code string) bool { return strings.HasPrefix(code, "5") }

func rejectsWithServerError(reason string) bool { return reason != contract.RejectInflight }

// countsAsDemand reports whether more pods could have served a request that was
// rejected for this reason. Requests that a pod rejects because it or its handler
// stops are sent to another pod.
func countsAsDemand(reason string) bool {
	return reason != contract.RejectDraining && reason != contract.RejectHandlerDown && reason != contract.RejectRestart
}
