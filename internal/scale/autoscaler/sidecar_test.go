package autoscaler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// observedCluster is a cluster whose pods have an observer. Its own Service has two ports.
type observedCluster struct {
	*cluster
	*Autoscaler
	// observe changes the report of an idle observer, or fails. Guarded by cluster.mu.
	observe func(pod string, o *scrape.ObserverMetrics) error
	// pod changes what the provider knows of a pod.
	pod func(*function.Pod)
}

func testObserved(t *testing.T, spec function.Spec, pods int, test func(*testing.T, *observedCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &observedCluster{cluster: newCluster(t, spec, 0)}
		c.fn.Observed, c.fn.ServicePorts = true, []function.ServicePort{{Listen: 10000}, {Listen: 10001, Target: 9000}}
		c.resize(pods)
		c.Autoscaler = New(Config{
			Fleet: c.fleet, Provider: c, Counters: c, Observers: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler),
			PodAt: func(a netip.Addr) string { return map[string]string{"192.0.2.1": "client.ns"}[a.String()] },
		})
		go c.Run(t.Context())
		test(t, c)
	})
}

func (c *observedCluster) resize(replicas int) {
	fn := c.fn
	fn.Replicas = replicas
	for i := range replicas {
		name := fmt.Sprint("f-", i)
		fn.Pods = append(fn.Pods, function.Pod{Name: name, UID: name, Addr: name, Ready: true, Created: c.fn.Created, Observer: &function.ObserverSidecar{Port: 9781}})
		if c.pod != nil {
			c.pod(&fn.Pods[i])
		}
	}
	c.fleet.Put(&fn)
	for _, p := range c.entry().Pods() {
		if p.Info().Ready {
			p.SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true})
		}
	}
}

func (c *observedCluster) Scale(_ context.Context, _ function.Ref, replicas int, _ string) error {
	c.resize(replicas)
	return nil
}

func (c *observedCluster) ReadObserver(ctx context.Context, p *fleet.Pod, _ string) (o scrape.ObserverMetrics, err error) {
	if len(measure.UnreachableNodes([]*fleet.Pod{p})) > 0 { // as long as a real scrape waits
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		<-ctx.Done()
		return o, ctx.Err()
	}
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	o = scrape.ObserverMetrics{At: time.Now(), LastActive: c.fn.Created}
	if c.observe != nil {
		err = c.observe(p.Info().Name, &o)
	}
	return o, err
}

func (c *observedCluster) set(observe func(pod string, o *scrape.ObserverMetrics) error) {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	c.observe = observe
}

func (c *observedCluster) setGateway(d fleet.Demand) {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	d.Function = c.fn.String()
	c.report.Functions = []fleet.Demand{d}
}

func (c *observedCluster) expect(after time.Duration, replicas int) {
	c.t.Helper()
	if wait(after); c.replicas() != replicas {
		c.t.Fatalf("%d replicas after %v, want %d: %+v", c.replicas(), after, replicas, explain(c.Autoscaler, c.cluster))
	}
}

func (c *observedCluster) warnings() (all []string) {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()
	for _, e := range c.events {
		if e.Warning {
			all = append(all, e.Reason+": "+e.Message)
		}
	}
	return all
}

func TestObservedIdleTime(t *testing.T) {
	// Each of these keeps the function awake while it lasts, even in one of many pods.
	for name, change := range map[string]func(*scrape.ObserverMetrics) error{
		"requests":              func(o *scrape.ObserverMetrics) error { o.LastActive = o.At.Truncate(30 * time.Second); return nil },
		"a clock that is late":  func(o *scrape.ObserverMetrics) error { o.LastActive = o.At.Add(-time.Hour); return nil },
		"a clock that is early": func(o *scrape.ObserverMetrics) error { o.LastActive = o.At.Add(time.Hour); return nil },
		"a silent request":      func(o *scrape.ObserverMetrics) error { o.InFlight = 1; return nil },
		"lost reports":          func(o *scrape.ObserverMetrics) error { o.Unsure = contract.ObserverReportsLost; return nil },
		"a restart":             func(o *scrape.ObserverMetrics) error { return errors.New("connection refused") },
	} {
		t.Run(name, func(t *testing.T) {
			spec := zeroSpec()
			spec.Min = 20
			testObserved(t, spec, 20, func(t *testing.T, c *observedCluster) {
				c.expect(50*time.Second, 20)
				c.set(func(pod string, o *scrape.ObserverMetrics) error {
					if pod == "f-7" {
						return change(o)
					}
					return nil
				})
				c.expect(130*time.Second, 20)
				now := time.Now()
				c.set(func(pod string, o *scrape.ObserverMetrics) error {
					if pod == "f-7" && name == "a restart" {
						o.LastActive = now
					}
					return nil
				})
				c.expect(58*time.Second, 20)
				c.expect(5*time.Second, 0)
			})
		})
	}
}

func TestEstimatesDoNotKeepAwake(t *testing.T) {
	testObserved(t, zeroSpec(), 1, func(t *testing.T, c *observedCluster) {
		c.set(func(_ string, o *scrape.ObserverMetrics) error {
			o.Requests = time.Since(c.fn.Created).Seconds()
			o.InFlightSeconds = o.Requests / 100
			return nil
		})
		c.expect(63*time.Second, 0)
		if w := c.warnings(); w != nil {
			t.Error(w)
		}
	})
}

func TestObservedLoad(t *testing.T) {
	for _, by := range []function.ScaleType{function.ScaleTypeCapacity, function.ScaleTypeRPS} {
		spec := capacitySpec()
		spec.Type = by
		testObserved(t, spec, 1, func(t *testing.T, c *observedCluster) {
			// One pod gets 12 requests at once and per second directly, and 7 from the gateway. The target is 5.
			c.set(func(pod string, o *scrape.ObserverMetrics) error {
				if pod == "f-0" {
					o.InFlight, o.Requests = 12, 12*time.Since(c.fn.Created).Seconds()
					o.InFlightSeconds = o.Requests
				}
				return nil
			})
			wait(TickInterval / 2)
			for i := range uint64(150) {
				c.setGateway(fleet.Demand{Running: 7, Pods: map[string]fleet.PodDemand{"f-0": {UID: "f-0", Running: 7, Attempts: 7 * i, RunningSeconds: float64(7 * i)}}})
				wait(TickInterval)
			}
			c.expect(0, 4)
			c.setGateway(fleet.Demand{})
			c.expect(2*time.Minute, 3)
			if got := fmt.Sprint(c.cluster.busy[len(c.cluster.busy)-1]); got != "map[f-0:12]" {
				t.Errorf("protected %s", got)
			}
			c.set(nil)
			c.expect(2*time.Minute, 1)
		})
	}
}

func TestIdleConnectionsAddNoReplicas(t *testing.T) {
	for _, ready := range []bool{true, false} {
		spec := zeroSpec()
		spec.BusyWhileConnected = true
		testObserved(t, spec, 1, func(t *testing.T, c *observedCluster) {
			c.pod = func(p *function.Pod) { p.Ready, p.UID = ready, "new" }
			c.resize(1)
			c.set(func(_ string, o *scrape.ObserverMetrics) error {
				o.InFlight, o.Idle = 120, 120
				return nil
			})
			for range 300 {
				if wait(TickInterval); c.replicas() != 1 {
					t.Fatalf("ready %v: %d replicas", ready, c.replicas())
				}
			}
		})
	}
}

func TestOutdatedFwatchdogIsReportedOnce(t *testing.T) {
	check := func(t *testing.T, c *cluster) {
		wait(10 * time.Second)
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.events) != 1 || c.events[0].Reason != "OldWatchdog" || !strings.Contains(c.events[0].Message, "f-0 is too old") {
			t.Errorf("got %+v", c.events)
		}
	}
	testObserved(t, zeroSpec(), 1, func(t *testing.T, c *observedCluster) {
		c.set(func(_ string, o *scrape.ObserverMetrics) error {
			o.Outdated = true
			return nil
		})
		check(t, c.cluster)
	})
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 1)
		counters, err := scrape.ParseCounters(strings.NewReader("watchdog_ready 1\nwatchdog_requests_held 0\n"))
		if err != nil {
			t.Fatal(err)
		}
		c.pods["f-0"] = &counters
		c.run(func(*Autoscaler) { check(t, c) })
	})
}

// With an HPA, the observed load changes no replicas, but still decides when the function goes to zero.
func TestObservedLoadWithHPA(t *testing.T) {
	testObserved(t, zeroSpec(), 2, func(t *testing.T, c *observedCluster) {
		c.fn.ExternallyScaled = true
		c.resize(2)
		c.set(func(_ string, o *scrape.ObserverMetrics) error {
			o.InFlight, o.InFlightSeconds = 100, 100*time.Since(c.fn.Created).Seconds()
			return nil
		})
		c.expect(5*time.Minute, 2)
		c.set(nil)
		c.expect(5*time.Minute, 0)
	})
}

func TestObserverProblems(t *testing.T) {
	refused := errors.New("connection refused")
	for name, row := range map[string]struct {
		observer function.ObserverSidecar
		unsure   string
		err      error
		want     string
	}{
		"unsupported":     {unsure: contract.ObserverUnsupported, want: "ObserverUnsure: *sock_diag"},
		"a new reason":    {unsure: scrape.UnreliableReasonOther, want: "ObserverUnsure: *its log"},
		"hostNetwork":     {observer: function.ObserverSidecar{HostNetwork: true}, want: "ObserverUnsure: *hostNetwork"},
		"blocked":         {err: refused, want: "ObserverUnavailable: *NetworkPolicy"},
		"another program": {err: scrape.ErrNotObserver, want: "ObserverUnavailable: *does not use this port"},
		"no image":        {observer: function.ObserverSidecar{Failure: "ErrImagePull"}, err: refused, want: "ObserverUnavailable: *ErrImagePull"},
		"being created":   {observer: function.ObserverSidecar{Starting: true}, err: refused, want: "ObserverUnavailable: *not started"},
	} {
		t.Run(name, func(t *testing.T) {
			testObserved(t, zeroSpec(), 3, func(t *testing.T, c *observedCluster) {
				c.pod = func(p *function.Pod) { p.Observer = &row.observer }
				c.resize(3)
				c.set(func(_ string, o *scrape.ObserverMetrics) error { o.Unsure = row.unsure; return row.err })
				if c.expect(5*time.Second, 3); c.warnings() != nil {
					t.Fatalf("during the start: %q", c.warnings())
				}
				c.expect(10*time.Minute, 3)
				reason, text, _ := strings.Cut(row.want, "*")
				if w := c.warnings(); len(w) != 1 || !strings.HasPrefix(w[0], reason) || !strings.Contains(w[0], text) {
					t.Errorf("Events %q, want one like %q", w, row.want)
				}
				if got := explain(c.Autoscaler, c.cluster).KeptAwake; !strings.Contains(got, text) {
					t.Errorf("status %q", got)
				}
			})
		})
	}
}

// Pods that stop or cannot start cause no Event, and do not prevent scaling to zero.
func TestObservedPodsWithoutWork(t *testing.T) {
	for name, change := range map[string]func(*function.Pod){
		"stopping":     func(p *function.Pod) { p.Stopping = true },
		"cannot start": func(p *function.Pod) { p.Ready, p.UID, p.Failure = false, "new", "ErrImagePull" },
	} {
		t.Run(name, func(t *testing.T) {
			testObserved(t, zeroSpec(), 2, func(t *testing.T, c *observedCluster) {
				c.pod = func(p *function.Pod) {
					if p.Name == "f-1" {
						change(p)
					}
				}
				c.resize(2)
				c.set(func(pod string, _ *scrape.ObserverMetrics) error {
					return map[string]error{"f-1": scrape.ErrNotObserver}[pod]
				})
				if c.expect(125*time.Second, 0); c.warnings() != nil {
					t.Error(c.warnings())
				}
			})
		})
	}
}

func TestRolloutAddsObserver(t *testing.T) {
	testObserved(t, zeroSpec(), 2, func(t *testing.T, c *observedCluster) {
		c.fn.Spec.Min = 2
		c.pod = func(p *function.Pod) {
			if p.Name == "f-1" {
				p.Observer = nil
			}
		}
		c.resize(2)
		if c.expect(5*time.Minute, 2); len(c.warnings()) != 1 || !strings.Contains(c.warnings()[0], "rollout") {
			t.Errorf("Events %q", c.warnings())
		}
		c.pod, c.fn.ZeroBlocker.Cause = nil, "it has a UDP port"
		c.resize(2)
		c.expect(5*time.Minute, 2)
		if got := explain(c.Autoscaler, c.cluster).KeptAwake; !strings.Contains(got, "UDP") {
			t.Errorf("status %q", got)
		}
		c.fn.ZeroBlocker.Cause = ""
		c.resize(2)
		c.expect(2*time.Second, 0)
	})
}

func TestKeptAwake(t *testing.T) {
	testObserved(t, zeroSpec(), 2, func(t *testing.T, c *observedCluster) {
		says := func(parts ...string) report.Explanation {
			t.Helper()
			wait(2 * TickInterval)
			e := explain(c.Autoscaler, c.cluster)
			for _, part := range parts {
				if !strings.Contains(e.KeptAwake, part) {
					t.Errorf("%q lacks %q", e.KeptAwake, part)
				}
			}
			return e
		}
		peers := func(state string) {
			start := time.Now()
			c.set(func(pod string, o *scrape.ObserverMetrics) error {
				for i := range contract.MaxReportedPeers {
					o.Peers = append(o.Peers, scrape.ActivePeer{Peer: netip.MustParseAddr("192.0.2.2"), Port: 80, State: contract.PeerStateActive, At: start.Add(-time.Duration(i+1) * time.Second)})
				}
				if pod == "f-1" {
					o.Peers[4] = scrape.ActivePeer{Peer: netip.MustParseAddr("192.0.2.1"), Port: 6379, State: state, At: start}
				}
				return nil
			})
		}
		if e := says(); e.KeptAwake != "" || e.ActivePeers != nil {
			t.Errorf("idle: %+v", e)
		}
		peers(contract.PeerStateActive)
		e := says("192.0.2.1 (pod client.ns) used port 6379 of pod f-1 2s ago", "192.0.2.1 to weir/ignore-peers", "6379 to weir/ignore-ports")
		if len(e.ActivePeers) != contract.MaxReportedPeers || e.ActivePeers[0].PeerPod != "client.ns" || strings.Contains(e.Why, "192.0.2") {
			t.Errorf("%+v", e)
		}
		c.setGateway(fleet.Demand{LastEnd: time.Now()})
		says("through weir was 2s ago")
		c.setGateway(fleet.Demand{Running: 3})
		says("run or wait in weir at this moment: 3")
		peers(contract.PeerStateWaiting)
		says("waits for a response")
		peers(contract.PeerStateConnected)
		says("remove weir/busy-while-connected")
	})
}
