package restart

import (
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestVerdicts(t *testing.T) {
	const s = time.Second
	loop := function.NewCrashLoop
	var (
		never     = Exit{Stage: Starting}
		newNever  = Exit{Stage: Starting, CanFallBack: true}
		crash     = Exit{Stage: Ready}
		newCrash  = Exit{Stage: Ready, CanFallBack: true}
		lostPort  = Exit{Stage: Starting, Ending: LostPort}
		clean     = Exit{Stage: Ready, Ending: Clean}
		requested = Exit{Stage: Requested, CanFallBack: true}
	)
	// The verdict is that on the last exit.
	for name, c := range map[string]struct {
		exits []Exit
		want  Verdict
	}{
		"a failed start":                  {[]Exit{never}, Verdict{Delay: s, CrashLoop: loop(0, false)}},
		"three failed starts":             {[]Exit{never, never, never}, Verdict{Delay: 4 * s, Failing: true, CrashLoop: loop(0, false)}},
		"exit code 0 without a port":      {[]Exit{{Stage: Starting, Ending: Clean}}, Verdict{Delay: s, CrashLoop: loop(0, false)}},
		"an open port, then an error":     {[]Exit{{Stage: Listening}}, Verdict{Delay: s, Crashed: true, CrashLoop: loop(0, true)}},
		"an open port, then exit code 0":  {[]Exit{{Stage: Listening, Ending: Clean}}, Verdict{Delay: s}},
		"one crash":                       {[]Exit{crash}, Verdict{Delay: s, Crashed: true}},
		"two crashes":                     {[]Exit{crash, crash}, Verdict{Delay: 2 * s, Crashed: true, CrashLoop: loop(0, true)}},
		"a crash after a clean exit":      {[]Exit{clean, crash}, Verdict{Delay: 2 * s, Crashed: true}},
		"a crash after a long run":        {[]Exit{crash, crash, {Stage: Ready, RunTime: LongRun, CanFallBack: true}}, Verdict{Delay: s, Worked: true, Crashed: true}},
		"a crash after a response":        {[]Exit{{Stage: Served}}, Verdict{Delay: s / 10, Worked: true, Crashed: true}},
		"an OOM kill is no crash":         {[]Exit{{Stage: Ready, Ending: OOMKilled}}, Verdict{Delay: s}},
		"a kill because of the pause":     {[]Exit{never, never, {Stage: Starting, Ending: OOMKilled, KilledByPause: true}}, Verdict{Delay: s, CrashLoop: loop(0, false)}},
		"a new version fails twice":       {[]Exit{newNever, newNever}, Verdict{Delay: 2 * s, CrashLoop: loop(0, false)}},
		"it fails three times":            {[]Exit{newNever, newNever, newNever}, Verdict{Action: FallBack}},
		"it is ready, but keeps exiting":  {[]Exit{newCrash, newCrash, newCrash}, Verdict{Action: FallBack}},
		"it fails slowly":                 {[]Exit{{Stage: Listening, RunTime: 4 * s, CanFallBack: true}}, Verdict{Action: FallBack}},
		"it slowly runs out of memory":    {[]Exit{{Stage: Starting, Ending: OOMKilled, RunTime: 4 * s, CanFallBack: true}}, Verdict{Delay: s, CrashLoop: loop(4*s, false)}},
		"each request crashes it":         {[]Exit{requested, requested, requested}, Verdict{Delay: 4 * s, Worked: true, Failing: true, Crashed: true, CrashLoop: loop(0, true)}},
		"fwatchdog loses its port twice":  {[]Exit{lostPort, lostPort}, Verdict{Action: TryOtherPorts}},
		"it loses it three times":         {[]Exit{lostPort, lostPort, lostPort}, Verdict{Delay: s, CrashLoop: loop(0, false)}},
		"and again after the delay":       {[]Exit{lostPort, lostPort, lostPort, lostPort}, Verdict{Action: TryOtherPorts}},
		"an exposed server":               {[]Exit{{Stage: Served, Ending: Exposed}}, Verdict{Action: AwaitReload, Failing: true}},
		"an exposed new version":          {[]Exit{{Stage: Served, Ending: Exposed, CanFallBack: true}}, Verdict{Action: FallBack}},
		"a command fails to start":        {[]Exit{{Stage: Starting, IsCommand: true}}, Verdict{Action: ScaleToZero, Delay: s, Failing: true, CrashLoop: loop(0, false)}},
		"a command crashes":               {[]Exit{{Stage: Ready, IsCommand: true}}, Verdict{Delay: s, Crashed: true}},
		"a command gets no fwatchdog run": {[]Exit{{Stage: NoProcess, IsCommand: true}}, Verdict{Delay: s, CrashLoop: loop(0, false)}},
	} {
		var got Verdict
		var history History
		for _, exit := range c.exits {
			got, history = Decide(history, exit)
		}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestDelayDoublesUntilALongRun(t *testing.T) {
	var got []time.Duration
	var history History
	for _, life := range []time.Duration{0, 0, time.Second, 59 * time.Second, 0, 0, 0, time.Minute, 0} {
		var v Verdict
		v, history = Decide(history, Exit{RunTime: life})
		got = append(got, v.Delay/time.Second)
	}
	if want := []time.Duration{1, 2, 4, 8, 16, 30, 30, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("got delays %d, want %d", got, want)
	}
}

func TestDelayOfACommandGrowsWhileCallsKeepItStarting(t *testing.T) {
	for after, want := range map[time.Duration]time.Duration{2 * time.Second: 8 * time.Second, 3 * time.Second: time.Second} {
		if v, _ := Decide(HistoryAfterZero(8*time.Second, after), Exit{Stage: Starting, IsCommand: true}); v.Delay != want {
			t.Errorf("a start after %s: got a delay of %s, want %s", after, v.Delay, want)
		}
	}
}

func TestWhenATrialEnds(t *testing.T) {
	for name, c := range map[string]struct {
		sample  Sample
		want    Stall
		seconds int
	}{
		"it hangs":                  {Sample{}, NeverReady, 31},
		"it compiles":               {Sample{Works: true}, NeverReady, 600},
		"its program is missing":    {Sample{ProgramMissing: true}, ProgramStaysMissing, 5},
		"it waits for a dependency": {Sample{LacksDependency: true}, NoStall, 1000},
	} {
		var trial Trial
		c.sample.Patience = MinPatience
		got, seconds := NoStall, -1
		for got == NoStall && seconds < 1000 {
			seconds++
			c.sample.At = time.Unix(int64(seconds), 0)
			got = trial.Judge(c.sample)
		}
		if got != c.want || seconds != c.seconds {
			t.Errorf("%s: got %d after %d s, want %d after %d s", name, got, seconds, c.want, c.seconds)
		}
	}
}

func TestPauseAfterFailedStartsDoublesAndEnds(t *testing.T) {
	var p Pause
	now := time.Now()
	for _, minutes := range []time.Duration{1, 2, 4, 8, 8} {
		p.AddFailure(now)
		now = now.Add(minutes * time.Minute)
		p.AddFailure(now.Add(-time.Second))
		if !p.Lasts(now.Add(-time.Second)) || p.Lasts(now) {
			t.Fatalf("the pause of %d minutes is off by %s", minutes, p.Until.Sub(now))
		}
	}
}
