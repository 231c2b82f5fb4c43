package scrape

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const idleObserver = contract.MetricInFlight + " 0\n" + contract.MetricLastStart + " 1000\n" + contract.MetricObserverUnreliable + `{reason="lost"} 0` + "\n"

func peerLine(peer, port, state string) string {
	return fmt.Sprintf("%s{peer=%q,port=%q,state=%q} 1000\n", contract.MetricObserverPeerLastActive, peer, port, state)
}

// readObserverAt reads the observer at a port of this machine.
func readObserverAt(t *testing.T, port int, rules string) (ObserverMetrics, error) {
	f, ref := fleet.New(fleet.Config{}), function.Ref{Name: "f", Namespace: "ns"}
	f.Put(&function.Function{Ref: ref, Pods: []function.Pod{{Addr: "127.0.0.1:1", Observer: &function.ObserverSidecar{Port: port}}}})
	s := New()
	defer s.Close()
	return s.ReadObserver(t.Context(), f.Get(ref).Pods()[0], rules)
}

// largestRules returns rules for more than the contract allows.
func largestRules() string {
	o, spec := &function.ObserverSidecar{}, &function.Spec{IgnorePeers: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, BusyWhileConnected: true}
	var ignored []netip.Prefix
	for i := range 1000 {
		o.Probes = append(o.Probes, contract.ObserverProbe{Kind: contract.ProbeHTTPS, Port: 65535, PeriodSeconds: math.MaxInt32, TimeoutSeconds: math.MaxInt32, DelaySeconds: math.MaxInt32})
		o.MeshPorts, o.HTTPPorts, o.AwaitPort = append(o.MeshPorts, uint16(60000+i)), append(o.HTTPPorts, uint16(50000+i)), 65535
		ignored = append(ignored, netip.MustParsePrefix(fmt.Sprintf("fd00:ffff:ffff:ffff:ffff:ffff:ffff:%x/128", 0xf000+i)))
	}
	return EncodeObserverRules(o, spec, ignored)
}

func TestObserverRules(t *testing.T) {
	a, b := netip.MustParsePrefix("192.0.2.1/32"), netip.MustParsePrefix("fd00::/64")
	o := &function.ObserverSidecar{MeshPorts: []uint16{4143}, Probes: []contract.ObserverProbe{{Kind: contract.ProbeExec, PeriodSeconds: 5, TimeoutSeconds: 1}}}
	spec := &function.Spec{IgnorePeers: []netip.Prefix{b}, IgnorePorts: []uint16{4143, 90}, BusyWhileConnected: true}
	const want = `{"probes":[{"kind":"exec","periodSeconds":5,"timeoutSeconds":1}],"ignorePeers":["192.0.2.1/32","fd00::/64"],"ignorePorts":[90,4143],"busyWhileConnected":true}`
	for _, ignored := range [][]netip.Prefix{{a}, {a, b}, {b, a, a}} {
		if got := EncodeObserverRules(o, spec, ignored); got != want || spec.IgnorePorts[0] != 4143 {
			t.Errorf("%v: %s", ignored, got)
		}
	}
	var r contract.ObserverRules
	text := largestRules()
	if err := json.Unmarshal([]byte(text), &r); err != nil || len(text) > contract.MaxObserverRulesSize || len(r.Probes) != contract.MaxObserverProbes ||
		len(r.IgnorePeers) != contract.MaxObserverPeers || len(r.IgnorePorts) != contract.MaxObserverPorts || !r.IgnorePeers[0].Addr().Is4() {
		t.Errorf("%d bytes, %d probes, %d peers, %d ports: %v", len(text), len(r.Probes), len(r.IgnorePeers), len(r.IgnorePorts), err)
	}
}

func TestReadObserver(t *testing.T) {
	t.Parallel()
	read := func(status int, body string) (ObserverMetrics, error) {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get(contract.HeaderObserverRules) != "{}" {
				t.Errorf("header %v", r.Header)
			}
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		}))
		defer s.Close()
		return readObserverAt(t, s.Listener.Addr().(*net.TCPAddr).Port, "{}")
	}
	for name, body := range map[string]string{
		"empty":           "",
		"HTML":            "<script>\n",
		"fwatchdog":       strings.Replace(idleObserver, contract.MetricObserverUnreliable, contract.MetricReady, 1),
		"no time":         strings.Replace(idleObserver, " 1000", " 0", 1),
		"NaN":             strings.Replace(idleObserver, " 0", " NaN", 1),
		"negative":        strings.Replace(idleObserver, " 0", " -1", 1),
		"infinite":        idleObserver + contract.MetricRequests + " +Inf\n",
		"beyond the size": idleObserver + strings.Repeat("\n", maxObserverBody),
	} {
		if o, err := read(http.StatusOK, body); err != ErrNotObserver {
			t.Errorf("%s: %+v, %v", name, o, err)
		}
	}
	if _, err := read(http.StatusNotFound, idleObserver); !errors.Is(err, ErrNotObserver) {
		t.Errorf("404: %v", err)
	}
	body := idleObserver + contract.MetricObserverUnreliable + `{reason="<b>"} 1` + "\n" +
		peerLine("<b>", "80", "active") + peerLine("192.0.2.1", "65536", "active") + peerLine("192.0.2.1", "80", "<b>") +
		peerLine("fe80::1%<b>", "80", "waiting") + peerLine("fe80::1", "80", "active")
	for port := range 20 {
		body += peerLine("::ffff:192.0.2.1", fmt.Sprint(port), "active")
	}
	o, err := read(http.StatusOK, body)
	if err != nil || o.Unsure != UnreliableReasonOther || len(o.Peers) != contract.MaxReportedPeers ||
		fmt.Sprint(o.Peers[0].Peer, o.Peers[1].Peer, o.Peers[1].Port) != "fe80::1 192.0.2.1 1" {
		t.Errorf("%+v, %v", o, err)
	}
}

func FuzzParseObserved(f *testing.F) {
	f.Add(idleObserver + peerLine("fe80::1%eth0", "80", "active"))
	f.Fuzz(func(t *testing.T, text string) {
		o, err := parseObserverMetrics(strings.NewReader(text), time.Now())
		if err != nil {
			return
		}
		_, err = json.Marshal(o)
		if err != nil || o.InFlight < 0 || o.InFlight > function.MaxConcurrency || len(o.Peers) > contract.MaxReportedPeers ||
			slices.ContainsFunc(o.Peers, func(p ActivePeer) bool { return !p.Peer.IsValid() || p.Peer.Zone() != "" || p.At.After(o.At) }) {
			t.Errorf("%+v, %v", o, err)
		}
	})
}
