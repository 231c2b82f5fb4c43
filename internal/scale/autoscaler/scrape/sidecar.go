package scrape

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// maxObserverBody is much more than the requested metrics need.
	maxObserverBody = 64 << 10
	// maxObservedValue limits each number of an observer, so that sums do not overflow.
	maxObservedValue = 1e15
)

// UnreliableReasonOther stands for the reasons that this version does not know.
const UnreliableReasonOther = "other"

var unreliableReasons = []string{contract.ObserverUnsupported, contract.ObserverReportsLost, contract.ObserverDataStale}

// ErrNotObserver means that another program has responded. It has no details, because they would be text from an untrusted program.
var ErrNotObserver = errors.New("the response is not that of fwatchdog observe")

// ObserverMetrics is what the observer of a pod reports. Only InFlight and LastActive are exact.
type ObserverMetrics struct {
	At                                  time.Time
	InFlight, InFlightSeconds, Requests float64
	// Idle is the part of InFlight that is no load.
	Idle float64
	// Outdated: the observer is too old to tell that part.
	Outdated bool
	// LastActive is on the clock of the pod's node.
	LastActive time.Time
	// Unsure is why it may miss activity, or "".
	Unsure string
	Peers  []ActivePeer
}

// peerStates are the states of an ActivePeer. Those that keep a pod busy are last.
var peerStates = []string{contract.PeerStateActive, contract.PeerStateConnected, contract.PeerStateWaiting}

// ActivePeer is a client whose traffic an observer has counted.
type ActivePeer struct {
	Peer netip.Addr `json:"peer"`
	// PeerPod is NAME.NAMESPACE of the pod with that address, if weir knows it.
	PeerPod string `json:"peerPod,omitempty"`
	// Port and Pod are where it has connected to.
	Port uint16 `json:"port"`
	Pod  string `json:"pod"`
	// At is when it was last active. State is active, waiting or connected.
	At    time.Time `json:"at"`
	State string    `json:"state"`
}

// ComparePeers sorts the busy peers first, and then the most recent ones.
func ComparePeers(a, b ActivePeer) int {
	return cmp.Or(slices.Index(peerStates, b.State)-slices.Index(peerStates, a.State), b.At.Compare(a.At))
}

// EncodeObserverRules returns the rules for a pod. The text is the same for the same lists in any order, because
// every change counts as activity. What exceeds a limit is left out, and so counts as activity.
func EncodeObserverRules(o *function.ObserverSidecar, spec *function.Spec, ignoredPeers []netip.Prefix) string {
	rules := contract.ObserverRules{
		Probes:             firstN(o.Probes, contract.MaxObserverProbes),
		IgnorePeers:        firstN(slices.Concat(spec.IgnorePeers, ignoredPeers), contract.MaxObserverPeers),
		IgnorePorts:        firstN(slices.Concat(o.MeshPorts, spec.IgnorePorts), contract.MaxObserverPorts),
		BusyWhileConnected: spec.BusyWhileConnected,
		HTTPPorts:          firstN(o.HTTPPorts, contract.MaxObserverPorts),
		AwaitPort:          o.AwaitPort,
	}
	slices.SortFunc(rules.IgnorePeers, netip.Prefix.Compare)
	slices.Sort(rules.IgnorePorts)
	rules.IgnorePeers, rules.IgnorePorts = slices.Compact(rules.IgnorePeers), slices.Compact(rules.IgnorePorts)
	text, _ := json.Marshal(rules) // these types cannot fail
	return string(text)
}

func firstN[T any](all []T, n int) []T { return all[:min(len(all), n)] }

var observerQuery = url.Values{"name[]": {
	contract.MetricInFlight, contract.MetricInFlightSeconds, contract.MetricRequests, contract.MetricLastStart,
	contract.MetricObserverUnreliable, contract.MetricObserverPeerLastActive, contract.MetricObserverIdleConnections,
}}.Encode()

// ReadObserver reads the observer of a pod. rules is the result of EncodeObserverRules. Its errors contain no text from the pod.
func (s *Scraper) ReadObserver(ctx context.Context, pod *fleet.Pod, rules string) (ObserverMetrics, error) {
	info := pod.Info()
	ip, _, _ := net.SplitHostPort(info.Addr)
	u := url.URL{Scheme: "http", Host: net.JoinHostPort(ip, strconv.Itoa(info.Observer.Port)), Path: "/metrics", RawQuery: observerQuery}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return ObserverMetrics{}, err
	}
	req.Header.Set(contract.HeaderObserverRules, rules)
	resp, err := s.client.Do(req)
	if err != nil {
		return ObserverMetrics{}, observerError(err)
	}
	defer func() { _ = resp.Body.Close() }()
	at := time.Now()
	if resp.StatusCode != http.StatusOK {
		return ObserverMetrics{}, fmt.Errorf("%w: status %d", ErrNotObserver, resp.StatusCode)
	}
	// A response that is cut off is an error: it may lack the line that says that the pod is busy.
	o, err := parseObserverMetrics(http.MaxBytesReader(nil, resp.Body, maxObserverBody), at)
	if err != nil {
		return ObserverMetrics{}, observerError(err)
	}
	return o, nil
}

// observerError reduces an error to its cause.
func observerError(err error) error {
	var timeout net.Error
	var network *net.OpError
	switch {
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("no response within %s", scrapeTimeout)
	case errors.As(err, &network):
		return network.Err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the connection was closed")
	}
	return ErrNotObserver
}

// parseObserverMetrics reads Prometheus' text format. A missing or impossible value is an error, because 0 means idle.
func parseObserverMetrics(r io.Reader, at time.Time) (ObserverMetrics, error) {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	found, err := parser.TextToMetricFamilies(r)
	if err != nil {
		return ObserverMetrics{}, err
	}
	valid := found[contract.MetricObserverUnreliable] != nil && found[contract.MetricInFlight] != nil
	each := func(name string, use func(value float64, labels map[string]string)) {
		for _, m := range found[name].GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			value := m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetUntyped().GetValue()
			valid = valid && value >= 0 && value <= maxObservedValue
			use(value, labels)
		}
	}
	sum := func(name string) (total float64) {
		each(name, func(value float64, _ map[string]string) { total += value })
		return total
	}
	o := ObserverMetrics{
		At: at, InFlight: min(sum(contract.MetricInFlight), function.MaxConcurrency), InFlightSeconds: sum(contract.MetricInFlightSeconds),
		Requests: sum(contract.MetricRequests), LastActive: unixTime(sum(contract.MetricLastStart)),
	}
	o.Idle = min(sum(contract.MetricObserverIdleConnections), o.InFlight)
	o.Outdated = found[contract.MetricObserverIdleConnections] == nil
	each(contract.MetricObserverUnreliable, func(value float64, labels map[string]string) {
		if value > 0 && !slices.Contains(unreliableReasons, o.Unsure) {
			o.Unsure = labels["reason"]
			if !slices.Contains(unreliableReasons, o.Unsure) {
				o.Unsure = UnreliableReasonOther
			}
		}
	})
	each(contract.MetricObserverPeerLastActive, func(value float64, labels map[string]string) {
		peer, ok := parsePeer(labels, unixTime(value), at)
		listed := slices.ContainsFunc(o.Peers, func(p ActivePeer) bool { return p.Peer == peer.Peer && p.Port == peer.Port })
		if ok && !listed && len(o.Peers) < contract.MaxReportedPeers {
			o.Peers = append(o.Peers, peer)
		}
	})
	if !valid || o.LastActive.IsZero() {
		return ObserverMetrics{}, ErrNotObserver
	}
	return o, nil
}

// unixTime returns the zero time for an impossible value.
func unixTime(seconds float64) time.Time {
	if seconds >= 1 && seconds < 1e11 {
		return time.UnixMicro(int64(seconds * 1e6))
	}
	return time.Time{}
}

func parsePeer(labels map[string]string, active, now time.Time) (ActivePeer, bool) {
	address, badAddress := netip.ParseAddr(labels["peer"])
	port, badPort := strconv.ParseUint(labels["port"], 10, 16)
	state := slices.Index(peerStates, labels["state"])
	if badAddress != nil || badPort != nil || port == 0 || state < 0 || active.IsZero() {
		return ActivePeer{}, false
	}
	if active.After(now) {
		active = now
	}
	// A zone may be any text.
	return ActivePeer{Peer: address.WithZone("").Unmap(), Port: uint16(port), State: peerStates[state], At: active.UTC()}, true
}
