package observe

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

const (
	// maxClients limits the memory for connections to the observer. It needs one each for weir, the kubelet
	// and Prometheus.
	maxClients = 64
	// requestTimeout limits reading a request, and writing its response.
	requestTimeout = 5 * time.Second
	idleTimeout    = time.Minute
)

func newServer(w *socketWatcher, draining *atomic.Bool) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+contract.HealthPath, func(rw http.ResponseWriter, _ *http.Request) { _, _ = rw.Write([]byte("OK")) })
	mux.HandleFunc("GET "+contract.ReadyPath, func(rw http.ResponseWriter, req *http.Request) {
		if draining.Load() {
			http.Error(rw, "draining", http.StatusServiceUnavailable)
		} else if !w.isApplicationReady(req.URL.RawQuery == contract.ObserverAwaitListenerQuery) {
			http.Error(rw, "the application does not listen yet", http.StatusServiceUnavailable)
		} else {
			_, _ = rw.Write([]byte("OK"))
		}
	})
	mux.Handle("GET /metrics", &metricsHandler{watcher: w, draining: draining})
	return &http.Server{
		Handler: mux, ConnState: new(connLimiter).track, MaxHeaderBytes: contract.MaxObserverRulesSize + 4<<10,
		ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout,
	}
}

// connLimiter limits the connections. It never refuses a new one, which may be the kubelet's probe, but closes
// the oldest one of the peer that has the most.
type connLimiter struct {
	mu  sync.Mutex
	all []net.Conn // the oldest is first
}

func (c *connLimiter) track(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if state == http.StateClosed {
		c.all = slices.DeleteFunc(c.all, func(other net.Conn) bool { return other == conn })
	}
	if state != http.StateNew {
		return
	}
	c.all = append(c.all, conn)
	if len(c.all) <= maxClients {
		return
	}
	peer := func(conn net.Conn) netip.Addr { return conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr() }
	held, most := map[netip.Addr]int{}, 0
	for _, conn := range c.all {
		held[peer(conn)]++
		most = max(most, held[peer(conn)])
	}
	i := slices.IndexFunc(c.all, func(conn net.Conn) bool { return held[peer(conn)] == most })
	_ = c.all[i].Close()
	c.all = slices.Delete(c.all, i, i+1)
}

// metricsHandler serves Prometheus' text format. The client library would need more memory than all the rest.
type metricsHandler struct {
	watcher  *socketWatcher
	draining *atomic.Bool
	last     atomic.Pointer[parsedRules] // weir sends the same rules each second
}

type parsedRules struct {
	text  string
	rules contract.ObserverRules
}

func (m *metricsHandler) rulesFromHeader(header http.Header) (*contract.ObserverRules, error) {
	values := header.Values(contract.HeaderObserverRules)
	if len(values) == 0 {
		return nil, nil
	} else if len(values) > 1 {
		return nil, fmt.Errorf("it occurs %d times", len(values))
	}
	last := m.last.Load()
	if last == nil || last.text != values[0] {
		rules, err := parseRules(values[0])
		if err != nil {
			return nil, err
		}
		last = &parsedRules{values[0], rules}
		m.last.Store(last)
	}
	return &last.rules, nil
}

func (m *metricsHandler) ServeHTTP(rw http.ResponseWriter, req *http.Request) {
	rules, err := m.rulesFromHeader(req.Header)
	if err != nil {
		http.Error(rw, fmt.Sprintf("the header %s is invalid: %v", contract.HeaderObserverRules, err), http.StatusBadRequest)
		return
	}
	names := req.URL.Query()["name[]"]
	r := m.watcher.currentReport(rules, slices.Contains(names, contract.MetricObserverPeerLastActive))

	b := make([]byte, 0, 2<<10)
	family := func(name, kind, help string) (add func(labels string, value float64)) {
		if len(names) > 0 && !slices.Contains(names, name) {
			return func(string, float64) {}
		}
		b = fmt.Appendf(b, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind)
		return func(labels string, value float64) {
			b = append(append(append(b, name...), labels...), ' ')
			b = append(strconv.AppendFloat(b, value, 'f', -1, 64), '\n')
		}
	}
	flag := map[bool]float64{true: 1}
	seconds := func(t time.Time) float64 { return float64(t.UnixMicro()) / 1e6 }
	family(contract.MetricReady, "gauge", "1 until the pod stops.")("", flag[!m.draining.Load()])
	family(contract.MetricRequests, "counter", "Estimated requests.")("", float64(int64(r.requests)))
	family(contract.MetricInFlight, "gauge", "Connections that keep the pod.")("", float64(r.inFlight))
	family(contract.MetricObserverIdleConnections, "gauge", "Those of them that are no load.")("", float64(r.idle))
	family(contract.MetricInFlightSeconds, "counter", "Integral of those that are load.")("", r.inFlightSeconds)
	family(contract.MetricLastStart, "gauge", "Time of the last activity.")("", seconds(r.lastActive))
	add := family(contract.MetricObserverUnreliable, "gauge", "1 while activity may be missed.")
	add(`{reason="`+contract.ObserverUnsupported+`"}`, flag[r.unsupported])
	add(`{reason="`+contract.ObserverReportsLost+`"}`, flag[r.lost])
	add(`{reason="`+contract.ObserverDataStale+`"}`, flag[r.stale])
	if len(r.peers) > 0 {
		add = family(contract.MetricObserverPeerLastActive, "gauge", "When a peer was last active.")
		for _, p := range r.peers {
			add(fmt.Sprintf(`{peer="%s",port="%d",state="%s"}`, p.peer, p.port, p.state), seconds(p.at))
		}
	}
	rw.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = rw.Write(b)
}
