package stoptime

import (
	"testing"
	"time"
)

const s = time.Second

// defaults returns the facts of a server without settings.
func defaults(p Platform) Facts {
	f := Facts{Platform: p, HealthcheckInterval: p.HealthcheckInterval, ShutdownTimeout: 30 * s, KillGrace: 5 * s, Server: true}
	if p == Local { // weir sets these
		f.HealthcheckInterval = s
		f.HealthcheckSet = true
		f.KillGraceSet = true
		f.KillGrace = 35 * s
	}
	return f
}

func TestTimeline(t *testing.T) {
	onlyStreams := func(f *Facts) { f.Signaled = f.HealthcheckInterval }
	at := func(o Occasion) func(*Facts) {
		return func(f *Facts) {
			f.Occasion = o
			f.SignalBy = 5 * s
			onlyStreams(f)
		}
	}
	call := func(gracePeriod time.Duration) func(*Facts) {
		return func(f *Facts) {
			f.CallRuns = true
			f.GracePeriod = gracePeriod
		}
	}
	type seconds struct{ closePort, earlySignal, signal, closeStreams, closeAll, kill float64 }
	for _, c := range []struct {
		name     string
		platform Platform
		change   func(*Facts)
		want     seconds
	}{
		{"Docker", Docker, nil, seconds{1, 5, 31, 7, 31, 36}},
		{"Fly", Fly, nil, seconds{1, 2.5, 31, 4.5, 31, 36}},
		{"ECS", ECS, nil, seconds{1, 15, 31, 17, 31, 36}},
		{"pod", Pod, nil, seconds{5, 20, 35, 22, 35, 40}},
		{"an early signal does not shorten streams", Pod, onlyStreams, seconds{5, 20, 35, 22, 35, 40}},
		{"a late one leaves them two seconds", Docker, func(f *Facts) { f.Signaled = 9 * s }, seconds{1, 5, 31, 11, 31, 36}},
		{"requests outlast their time", Docker, func(f *Facts) { f.Signaled = 31 * s }, seconds{1, 5, 31, 33, 36, 36}},
		{"healthcheck_interval is added", Docker, func(f *Facts) { f.HealthcheckSet = true }, seconds{1, 6, 31, 8, 31, 36}},

		{"a timeout is set", Pod, func(f *Facts) { f.TimeoutSet = true }, seconds{5, 35, 35, 37, 40, 40}},
		{"a timeout is set, and only streams are left", Docker, func(f *Facts) { f.TimeoutSet = true; onlyStreams(f) }, seconds{1, 31, 31, 33, 33, 38}},
		{"a call in a pod", Pod, call(0), seconds{5, 35, 35, 37, 40, 40}},
		{"a call has the grace period", Pod, call(600 * s), seconds{5, 595, 595, 597, 600, 600}},
		{"a call does not cost the save", Pod, call(30 * s), seconds{5, 25, 25, 27, 30, 30}},
		{"nor outside a pod", Docker, call(0), seconds{1, 5, 31, 7, 31, 36}},

		{"an idle server has the time of the requests", Docker, func(f *Facts) { f.Closed = s }, seconds{1, 5, 31, 7, 31, 36}},
		{"unless kill_grace is set", Docker, func(f *Facts) { f.Closed = s; f.KillGraceSet = true }, seconds{1, 5, 31, 7, 31, 6}},
		{"a script has only kill_grace", Docker, func(f *Facts) { f.Closed = s; f.Server = false }, seconds{1, 5, 31, 7, 31, 6}},

		{"a replica that is not needed", Local, at(Routine), seconds{1, 31, 31, 33, 33, 68}},
		{"a reload", Local, at(Reload), seconds{1, 31, 31, 3, 31, 66}},
		{"a reload of the only copy", Local, at(Handover), seconds{1, 31, 31, 3, 31, 66}},
		{"a timeout does not prolong that", Local, func(f *Facts) { at(Handover)(f); f.TimeoutSet = true }, seconds{1, 31, 31, 3, 31, 66}},
		{"weir stops", Local, at(WeirStops), seconds{1, 31, 31, 3, 31, 66}},
		{"weir was killed", Local, at(WeirKilled), seconds{1, 6, 6, 3, 6, 41}},
		{"weir's container stops", Local, at(ContainerStops), seconds{1, 5, 31, 7, 31, 66}},
		{"with a timeout", Local, func(f *Facts) { at(ContainerStops)(f); f.TimeoutSet = true }, seconds{1, 31, 31, 33, 33, 68}},
	} {
		f := defaults(c.platform)
		if c.change != nil {
			c.change(&f)
		}
		p := Plan(f)
		got := seconds{p.ClosePort.Seconds(), p.EarlySignal.Seconds(), p.Signal.Seconds(), p.CloseStreams.Seconds(), p.CloseAll.Seconds(), p.Kill.Seconds()}
		if got != c.want {
			t.Errorf("%s:\n got %+v\nwant %+v", c.name, got, c.want)
		}
	}
}

func TestOnlyAHandoverCutsGETs(t *testing.T) {
	for occasion, want := range map[Occasion][2]time.Duration{
		Routine:        {Never, Never},
		Reload:         {Never, Never},
		ContainerStops: {Never, Never},
		WeirStops:      {Never, 3 * s},
		Handover:       {3 * s, 3 * s},
	} {
		f := defaults(Local)
		f.Occasion = occasion
		if p := Plan(f); p.AwaitGETs != want[0] || p.AwaitGRPC != want[1] {
			t.Errorf("%q: GETs are awaited for %s, and gRPC responses for %s", occasion, p.AwaitGETs, p.AwaitGRPC)
		}
	}
}

func TestCallTime(t *testing.T) {
	for _, c := range []struct {
		killGrace, shutdownTimeout, grace, want time.Duration // in seconds; a shutdown_timeout of 0 is unset
		limit                                   string
	}{
		{5, 0, 0, 35, ""},
		{5, 0, 30, 25, "grace_period"},
		{5, 0, 600, 595, "grace_period"},
		{60, 0, 95, 35, "grace_period"},
		{60, 0, 30, 15, "grace_period"},
		{5, 10, 0, 15, "shutdown_timeout"},
		{5, 30, 600, 35, "shutdown_timeout"},
		{5, 600, 60, 55, "grace_period"},
	} {
		f := defaults(Pod)
		f.KillGrace = c.killGrace * s
		f.GracePeriod = c.grace * s
		if c.shutdownTimeout > 0 {
			f.ShutdownTimeout = c.shutdownTimeout * s
			f.ShutdownTimeoutSet = true
		}
		if got, limit := f.CallTime(); got != c.want*s || limit != c.limit {
			t.Errorf("%+v: %s by %q", c, got, limit)
		}
	}
}
