package kube

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// standIns answer for all pods, with the responses of one real fwatchdog and each pod's own load.
type standIns struct {
	recording sync.Mutex
	pods      sync.Map // *standIn by IP address
	responses sync.Map // recordedResponse by URL
	calls     atomic.Int64
	// inUse makes every pod report that it has just had a request.
	inUse atomic.Bool
}

type standIn struct {
	silent atomic.Bool

	mu            sync.Mutex
	requests      int
	seconds       float64 // the integral of requests until at
	at, lastStart time.Time
}

type recordedResponse struct {
	header http.Header
	body   string
}

// routePodAddresses makes the addresses of nodeAgent local. It refuses to change a network that is in use.
func routePodAddresses(t *testing.T) {
	if addresses, err := net.InterfaceAddrs(); err != nil || len(addresses) > 0 {
		t.Fatalf("needs a new network namespace, but found the addresses %v, %v", addresses, err)
	}
	if out, err := exec.Command("sh", "-ec", "ip link set lo up; ip route add local 198.51.0.0/16 dev lo").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func startStandIns(t *testing.T) *standIns {
	s, watchdog := &standIns{}, programtest.StartWatchdog(t, "fprocess=cat", "max_inflight=50").Ready()
	s.record(t, watchdog.URL) // some metrics appear with the first request
	serve := func(address string, h func(*standIn, http.ResponseWriter, *http.Request)) {
		listener, err := net.Listen("tcp", address)
		must(t, err)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			pod := s.at(r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String())
			if pod.silent.Load() {
				<-r.Context().Done()
			}
			h(pod, w, r)
		})}
		go server.Serve(listener)
		t.Cleanup(func() { server.Close() })
	}
	serve(":8080", func(_ *standIn, w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			s.calls.Add(1)
			return
		}
		probe := s.record(t, watchdog.URL+r.RequestURI)
		maps.Copy(w.Header(), probe.header)
		io.WriteString(w, probe.body)
	})
	serve(":8081", func(pod *standIn, w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, pod.metrics(s.record(t, watchdog.MetricsURL+"?"+r.URL.RawQuery).body, s.inUse.Load()))
	})
	return s
}

func (s *standIns) at(ip string) *standIn {
	pod, _ := s.pods.LoadOrStore(ip, &standIn{})
	return pod.(*standIn)
}

// record returns the first response to a URL.
func (s *standIns) record(t *testing.T, url string) recordedResponse {
	s.recording.Lock() // fwatchdog would reject many scrapes at once
	defer s.recording.Unlock()
	if known, ok := s.responses.Load(url); ok {
		return known.(recordedResponse)
	}
	response, err := http.Get(url)
	if err != nil {
		t.Error(err)
		return recordedResponse{}
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	first, _ := s.responses.LoadOrStore(url, recordedResponse{response.Header, string(body)})
	return first.(recordedResponse)
}

// setRequests sets the requests that have reached the pod through its Service.
func (p *standIn) setRequests(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seconds, p.at, p.requests = p.requestSeconds(), time.Now(), n
}

func (p *standIn) requestSeconds() float64 {
	return p.seconds + float64(p.requests)*time.Since(p.at).Seconds()
}

func (p *standIn) metrics(recorded string, inUse bool) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if inUse {
		p.lastStart = time.Now()
	}
	own := map[string]any{contract.MetricInFlight: p.requests, contract.MetricInFlightSeconds: p.requestSeconds(), contract.MetricLastStart: p.lastStart.Unix()}
	var text strings.Builder
	for line := range strings.Lines(recorded) {
		if name, _, _ := strings.Cut(line, " "); own[name] != nil {
			line = fmt.Sprintln(name, own[name])
		}
		text.WriteString(line)
	}
	return text.String()
}
