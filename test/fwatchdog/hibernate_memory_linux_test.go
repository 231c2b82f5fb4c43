package fwatchdog_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// memoryReport is a response of "subject memory".
type memoryReport struct{ pids, checked, signals [3]int }

func parseMemoryReport(t testing.TB, r response) (m memoryReport) {
	t.Helper()
	body := strings.NewReader(r.body)
	for i := range m.pids {
		if _, err := fmt.Fscan(body, &m.pids[i], &m.checked[i], &m.signals[i]); err != nil || r.StatusCode != 200 {
			t.Fatalf("response %d %q: %v", r.StatusCode, r.body, err)
		}
	}
	return m
}

// signaler sends signals to the processes of "subject memory".
type signaler struct {
	t    testing.TB
	pids [3]int
	sent [3]atomic.Int64
}

// queue sends a signal that is counted, to a process or to its first thread.
func (s *signaler) queue() {
	const counted = syscall.Signal(40)
	i := rand.N(len(s.pids))
	send := func() error { return unix.Kill(s.pids[i], counted) }
	if rand.N(2) == 0 {
		send = func() error { return unix.Tgkill(s.pids[i], s.pids[i], counted) }
	}
	if err := send(); err != nil {
		s.t.Errorf("signal to process %d: %v", s.pids[i], err)
	}
	s.sent[i].Add(1)
}

// pause stops a process for a moment.
func (s *signaler) pause() {
	pid := s.pids[rand.N(len(s.pids))]
	_ = unix.Kill(pid, unix.SIGSTOP) // queue reports if it is gone
	time.Sleep(rand.N(2 * time.Millisecond))
	_ = unix.Kill(pid, unix.SIGCONT)
}

func (s *signaler) both() { s.queue(); s.pause() }

// The handler ends at the first wrong byte, so a response proves that it has seen none.
//
//test:slow
func TestHibernationKeepsMemoryAndSignals(t *testing.T) {
	t.Parallel()
	cycles := programtest.Rounds(4, 10, 1000)
	w := startSubject(t, "memory", "handler_idle_timeout=5ms", "awake_while_busy=false")
	first := parseMemoryReport(t, w.do("GET", "/", ""))
	check := func(p *pending) memoryReport {
		t.Helper()
		m := parseMemoryReport(t, p.response())
		if m.pids != first.pids || m.checked != first.checked || m.checked[0] < 5<<20 {
			t.Fatalf("the handler reports %+v, and at first %+v", m, first)
		}
		return m
	}
	if set := statusField(first.pids[0], "CapEff"); strings.Trim(set, "0") != "" {
		t.Fatalf("the handler has the capabilities %s", set)
	}
	signals := &signaler{t: t, pids: first.pids}
	ctx, stopSignals := context.WithCancel(t.Context())
	var background sync.WaitGroup
	defer background.Wait()
	defer stopSignals()
	background.Go(func() { // at any moment, but never so many that the kernel's queue overflows
		for ; ctx.Err() == nil && !t.Failed(); time.Sleep(rand.N(4 * time.Millisecond)) {
			var queued int
			if fmt.Sscan(statusField(first.pids[0], "SigQ"), &queued); queued < 200 {
				signals.both()
			}
		}
	})

	var races struct{ signalsDown, signalsUp, requestsDown, requestsUp int }
	held := func() bool { return isTraced(first.pids[0]) }
	enough := func() bool {
		return w.metric(hibernationsOK) >= float64(cycles) && min(races.signalsDown, races.signalsUp, races.requestsDown, races.requestsUp) > cycles/10
	}
	for round := 0; !enough() && !t.Failed(); round++ {
		if round > 100*cycles {
			t.Fatalf("too few races: %+v", races)
		}
		woken := w.metric(wakesOK)
		eventually(t, "the handler is held", func() bool { return held() || statusField(first.pids[0], "State") == "" })
		if round%3 == 0 {
			time.Sleep(rand.N(10 * time.Millisecond)) // aims at the way down
			if check(w.begin("GET", "/", "")); w.metric(wakesOK) == woken {
				races.requestsDown++ // it has canceled that
			}
			continue
		}
		if signals.both(); w.metric(hibernatedBytes) == 0 {
			races.signalsDown++
		}
		w.waitHibernated()
		waking := w.begin("GET", "/", "")
		time.Sleep(rand.N(3 * time.Millisecond)) // aims at the way up
		if signals.queue(); held() {
			races.signalsUp++
		}
		second := w.begin("GET", "/", "")
		if signals.pause(); held() {
			races.requestsUp++
		}
		check(waking)
		check(second)
	}
	stopSignals()
	background.Wait()
	var sent [3]int
	for i := range sent {
		sent[i] = int(signals.sent[i].Load())
	}
	programtest.WaitFor(t, "each signal arrives once", func() error {
		if got := check(w.begin("GET", "/", "")).signals; got != sent {
			return fmt.Errorf("the processes have got %v of %v", got, sent)
		}
		return nil
	})
	w.waitHibernated()
	if freed := w.metric(hibernatedBytes); freed < 6<<20 {
		t.Errorf("only %v bytes are freed", freed)
	}
	t.Logf("%v hibernations, %v signals, races: %+v", w.metric(hibernationsOK), sent, races)
	w.wantMetric(hibernationsRefused, 0)
	w.wantMetric(hibernationsLost, 0)
}
