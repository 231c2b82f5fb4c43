package handler

import (
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/host/process"
)

// client sends requests one after the other.
type client struct {
	class       admission.RequestClass
	from        time.Duration
	takes, rest time.Duration
	once        bool
	leaves      bool // it ends each request itself, as one that follows a log does
}

// simulate runs clients for ten minutes, and restarts the handler in no time whenever it has finished.
func simulate(t *testing.T, maxRequests int, clients ...client) (restarts int, longestWait time.Duration, events map[Event]int) {
	var mu sync.Mutex
	events = map[Event]int{}
	cfg := Config{MaxRequests: maxRequests, Reaper: process.NewReaper(false), Draining: func() bool { return false }, OnEvent: func(e Event) {
		mu.Lock()
		defer mu.Unlock()
		events[e]++
	}}
	defer cfg.Reaper.Close()
	synctest.Test(t, func(t *testing.T) {
		s, a, end := New(cfg), admission.New(admission.Config{}, guard.New(guard.Config{})), time.Now().Add(10*time.Minute)
		a.Handler = s
		go func() {
			for t.Context().Err() == nil {
				s.resetRequestCount()
				s.changeState(StateChange{To: Serving})
				s.watchRequestCount(t.Context(), nil, make(chan struct{}))
				mu.Lock()
				if time.Now().Before(end) {
					restarts++
				}
				mu.Unlock()
			}
		}()
		var running sync.WaitGroup
		for _, c := range clients {
			running.Go(func() {
				for time.Sleep(c.from); time.Now().Before(end); time.Sleep(c.rest) {
					ticket := &admission.Ticket{Class: c.class, Arrival: time.Now()}
					if err := a.Admit(ticket, httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)); err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					longestWait = max(longestWait, time.Since(ticket.Arrival))
					mu.Unlock()
					time.Sleep(c.takes)
					if c.leaves {
						a.RecordAbandoned(ticket, false)
					}
					a.Release(ticket)
					if c.once {
						return
					}
				}
			})
		}
		running.Wait()
	})
	return restarts, longestWait, events
}

func TestSlowRequestsHoldOthersBriefly(t *testing.T) {
	const s = time.Second
	pages := client{takes: 10 * time.Millisecond, rest: s}
	for name, c := range map[string]struct {
		clients  []client
		restarts bool
	}{
		"a report, now and earlier": {[]client{pages, {takes: 18 * s, once: true}, {from: 19 * s, takes: 35 * s, once: true}}, true},
		"a long poll":               {[]client{pages, {takes: 30 * s}}, true},
		"a long poll alone":         {[]client{{takes: s / 100, rest: 70 * s}, {takes: 30 * s}}, true},
		"a light long poll":         {[]client{pages, {class: admission.ClassLight, takes: 30 * s}}, true},
		"a followed log":            {[]client{pages, {takes: 100 * s, leaves: true}}, true},
		"jobs of two seconds":       {[]client{pages, {takes: 2 * s}, {from: s, takes: 2 * s}}, true},
		"overlapping downloads":     {[]client{pages, {takes: 60 * s}, {from: 5 * s, takes: 60 * s}}, false},
		"overlapping followed logs": {[]client{{takes: s / 100, rest: 50 * s}, {takes: 20 * s, leaves: true}, {from: 10 * s, takes: 20 * s, leaves: true}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			restarts, waited, _ := simulate(t, 8, c.clients...)
			if waited > overdueRequestAge+contract.MinIdleBeforePreempt+s || c.restarts && restarts < 3 {
				t.Errorf("%d restarts, and a request has waited for %s", restarts, waited)
			}
		})
	}
}

func TestServerWithOnlySlowRequestsRestarts(t *testing.T) {
	var clients []client
	for i := range time.Duration(4) {
		clients = append(clients, client{from: i * 5 * time.Second, takes: (20 + 3*i) * time.Second})
	}
	restarts, _, events := simulate(t, 8, clients...)
	if restarts < 4 || events[RestartSlow{slowRestartThreshold}] < restarts {
		t.Errorf("%d restarts, of which %d were reported as long", restarts, events[RestartSlow{slowRestartThreshold}])
	}
}

func TestReconnectingStreamsDoNotUseUpTheNextProcess(t *testing.T) {
	withRig(t, Config{MaxRequests: 1}, func(t *testing.T, r *rig) {
		r.pass(Serving)
		stream := r.request(admission.ClassRegular)
		r.admission.MarkLongLived(&stream.Ticket)
		<-r.finished
		r.reportRestart()
		r.admission.Release(&stream.Ticket)
		r.resetRequestCount()
		r.pass(Serving)
		r.want(nil, r.request(admission.ClassRegular))
		if state := r.State(); state != Serving {
			t.Errorf("the state after the reconnect is %s", state)
		}
	})
}
