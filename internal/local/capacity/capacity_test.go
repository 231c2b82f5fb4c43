package capacity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const mib = 1 << 20

// replicas reads a list such as "a 300 busy, b 100 waits". The number is the size in MiB, and 0 is unknown. 40% is a share of a group. By default
// a replica runs, is idle and has weir/zero. The first one is idle for longest.
func replicas(text string) (all []Replica) {
	for i, item := range strings.Split(text, ", ") {
		r := Replica{Phase: PhaseRunning, Age: time.Hour, Preemptible: true, Idle: time.Hour - time.Duration(i), WaitTimeout: 2 * time.Minute}
		_, _ = fmt.Sscan(item, &r.Function, &r.Peak)
		r.Peak *= mib
		r.Used, r.Least = r.Peak, r.Peak
		options := map[string]func(){
			"waits":     func() { r.Phase, r.Used, r.Waits, r.InUse = PhaseNoProcess, 0, true, true },
			"sleeps":    func() { r.Phase, r.Used, r.Stored, r.Disk = PhaseAsleep, r.Peak/2, r.Peak/2, 1 },
			"starts":    func() { r.Phase, r.Used, r.AwaitsFirstRequest, r.Grows, r.InUse = PhaseStarting, 0, true, true, true },
			"ready":     func() { r.AwaitsFirstRequest, r.Grows, r.InUse = true, true, true },
			"young":     func() { r.Age = time.Second },
			"steady":    func() { r.Steady = time.Second },
			"stuck":     func() { r.Age, r.Steady = 6*time.Second, 6*time.Second },
			"leaves":    func() { r.Phase, r.Age = PhaseStopping, 0 },
			"stops":     func() { r.Stopping = true },
			"busy":      func() { r.InUse = true },
			"just-used": func() { r.JustUsed = true },
			"fresh":     func() { r.AwaitsFirstRequest, r.InUse, r.StartTime = true, true, time.Second },
			"always":    func() { r.Preemptible = false },
			"needed":    func() { r.Needed = true },
			"urgent":    func() { r.Urgent = true },
			"extra":     func() { r.Extra = true },
			"replaces":  func() { r.Replaces = true },
			"requested": func() { r.Requested, r.Peak, r.Least = r.Peak, 0, 0 },
			"failed":    func() { r.Failed, r.Took, r.Peak, r.Least = true, r.Peak, 0, 0 },
			"broke":     func() { r.Failed = true },
			"gpu":       func() { r.Group = "gpu" },
			"paused":    func() { r.Paused = true },
			"awaited":   func() { r.AwaitedInGroup = true },
			"disk":      func() { r.Disk = 1 },
			"needs-db":  func() { r.Dependencies = 400 * mib },
		}
		for _, word := range strings.Fields(item)[2:] {
			if stalled, err := time.ParseDuration(word); err == nil {
				r.Stalled = stalled
			} else if percent, err := strconv.Atoi(strings.TrimSuffix(word, "%")); err == nil {
				r.Group = "gpu"
				r.Share = Share(percent) * WholeGroup / 100
			} else {
				options[word]()
			}
		}
		all = append(all, r)
	}
	return all
}

func machine(limit int64, all []Replica) Snapshot {
	s := Snapshot{Measured: true, Free: limit * mib, MaxAwake: 64, Replicas: all}
	for _, r := range all {
		s.Free -= r.Used
	}
	return s
}

func describe(s Snapshot) string {
	actions := []string{"admit", "overcommit", "wait", "refuse", "replace", "preempt", "drain", "stop", "hold"}
	var all []string
	for _, step := range Decide(s) {
		all = append(all, actions[step.Action]+" "+s.Replicas[step.Replica].Function)
	}
	return strings.Join(all, ", ")
}

func TestDecide(t *testing.T) {
	quotaOfTwo := func(s *Snapshot) { s.MaxAwake = 2 }
	for _, c := range []struct {
		name, replicas, want string
		change               func(*Snapshot)
	}{
		{"plenty", "a 300, b 300 waits", "admit b", nil},
		{"the oldest is preempted", "a 300, b 300, c 300 waits", "preempt a, wait c", nil},
		{"not one in use", "a 300 busy, b 300, c 300 waits", "preempt b, wait c", nil},
		{"not right after a response", "a 600 just-used, b 600 waits", "wait b", nil},
		{"nor for the quota", "a 1 just-used, b 1 busy, c 1 waits", "wait c", quotaOfTwo},
		{"nor for a group lock", "a 1 gpu just-used, b 1 gpu waits", "wait b", nil},
		{"nor for growth", "a 250 just-used, c 700 busy 1h", "", nil},
		{"frequent requests are held", "a 300 just-used, b 300 just-used, c 300 waits 10s", "hold a, wait c", nil},
		{"not a second one", "a 300 leaves, b 300, c 300 waits", "wait c", nil},
		{"a dependent goes first", "db 600 needed, app 10, c 600 waits", "preempt app, wait c", nil},
		{"promises count", "a 500 waits, b 500 waits", "admit a, wait b", nil},
		{"freed memory is kept", "a 600 leaves, b 600 waits, c 10 waits", "wait b, wait c", nil},
		{"a long request is passed", "a 600 busy, b 600 waits, c 10 waits", "wait b, admit c", nil},
		{"a slow start is passed", "a 600 starts, b 600 waits 1h, c 10 waits", "wait b, admit c", nil},
		{"a dependency is first", "a 500 waits, db 500 waits urgent", "admit db, wait a", nil},
		{"the end of a chain is first", "a 300 leaves, mid 100 waits sleeps urgent needs-db, db 400 waits urgent", "admit db, wait mid", nil},
		{"the second model is like the first", "a 600, b 0 waits", "preempt a, wait b", nil},
		{"one first start at a time", "a 0 waits, b 0 waits, c 10 waits", "admit a, wait b, admit c", nil},
		{"a first start that grows", "a 0 starts young, b 0 waits", "wait b", nil},
		{"a launcher", "a 0 starts young steady, b 0 waits", "wait b", nil},
		{"one that waits for something", "a 0 starts stuck, b 0 waits", "admit b", nil},
		{"one that has its size", "a 0 ready young steady, b 0 waits", "admit b", nil},
		{"one that grows for long", "a 0 starts, b 0 waits", "admit b", nil},
		{"a guess ends", "app 0 ready steady, db 0 waits urgent", "admit db", func(s *Snapshot) { s.Typical = 600 * mib }},
		{"nobody sleeps for guesses", "a 10, z 600 always, b 0 waits, c 0 waits, d 0 waits", "overcommit b, wait c, wait d", nil},
		{"a single large program", "a 950 waits", "admit a", nil},
		{"and it stays", "a 950", "", nil},
		{"others use the machine", "a 2000 waits", "admit a", nil},
		{"a request for a cluster", "a 10, b 64000 requested waits", "admit b", nil},
		{"a generous request", "a 300 always, b 900 requested waits", "overcommit b", nil},
		{"a request on a full machine", "a 600 always, b 600 requested waits", "refuse b", nil},
		{"nobody sleeps in vain", "a 600 always, z 10, b 600 waits", "refuse b", nil},
		{"busy for too long", "a 600 busy, b 600 waits 2m", "refuse b", nil},
		{"declines for too long", "a 600, b 600 waits 3m", "refuse b", nil},
		{"in doubt it runs", "a 600 busy, b 0 waits 30s", "overcommit b", nil},
		{"without weir/zero it runs", "a 600 always, b 600 waits always", "overcommit b", nil},
		{"swap", "a 600 always, b 600 waits", "admit b", func(s *Snapshot) { s.Swap = 1000 * mib }},
		{"macOS", "a 600, b 600 waits", "admit b", func(s *Snapshot) { s.Measured = false }},
		{"an extra replica", "a 400, b 300 busy, b 300 waits extra 1h", "wait b", nil},
		{"a failed program tries the free memory", "a 600, b 5 waits failed", "overcommit b", nil},
		{"unless it has taken more", "a 600, b 500 waits failed, c 10 waits", "wait b, admit c", nil},
		{"or is known to need more", "a 600, b 500 waits broke", "wait b", nil},
		{"its requests do not wait for ever", "a 600, b 500 waits failed 2m", "refuse b", nil},
		{"alone it runs", "b 950 waits failed", "admit b", nil},
		{"it stops no sleeper", "a 200 sleeps, b 200 sleeps, c 820 waits broke", "wait c", nil},
		{"preempts nobody for the quota", "a 1, b 1, c 1 waits failed", "wait c", quotaOfTwo},
		{"or for a group lock", "a 1 gpu, b 1 gpu waits failed 1m", "wait b", nil},
		{"an update", "a 600 busy, a 600 waits replaces", "replace a", nil},
		{"late growth", "a 200, b 50, c 700 busy", "preempt a", nil},
		{"shutdown", "a 500 waits sleeps stops, b 500 waits sleeps stops", "admit a, wait b", nil},
		{"a sleeper leaves memory for its dependency", "a 250 waits sleeps stops needs-db, b 250 waits sleeps stops needs-db, c 200 always", "admit a, wait b", nil},
		{"but runs if that cannot fit", "a 250 waits sleeps stops needs-db, c 600 always", "admit a", nil},
		{"growth that is not measured yet", "z 1 always, a 500 starts young, b 550 waits", "wait b", func(s *Snapshot) { s.Free -= 450 * mib }},
		{"stops no sleeper", "z 400 sleeps, a 500 starts young, b 400 waits", "wait b", func(s *Snapshot) { s.Free -= 450 * mib }},
		{"sleepers go before the reserve", "a 500 sleeps, b 500 sleeps, c 440 waits", "stop a, wait c", nil},
		{"those that must stay count too", "a 400 sleeps, b 600 sleeps always, c 440 waits", "stop a, wait c", nil},
		{"sleepers fill memory", "a 300 sleeps, b 300 sleeps, c 300 sleeps, d 400 busy", "stop a", nil},
		{"fits only without sleepers", "a 200 sleeps, b 200 sleeps, c 820 waits", "stop a, wait c", nil},
		{"sleepers fill the disk", "a 200 sleeps, b 200 sleeps, c 100 disk", "stop a", func(s *Snapshot) { s.Disks = map[uint64]int64{1: mib} }},
		{"one file is enough", "a 200 waits sleeps stops, b 200 sleeps, c 100 disk", "admit a", func(s *Snapshot) { s.Disks = map[uint64]int64{1: mib} }},
		{"sleepers take no quota", "a 2 sleeps, b 2 sleeps, c 1 waits", "admit c", quotaOfTwo},
		{"the oldest is preempted for the quota", "a 1, b 1, c 1 waits", "preempt a, wait c", quotaOfTwo},
		{"the quota is used up", "a 1 busy, b 1 busy, c 1 waits 2m", "refuse c", quotaOfTwo},
		{"one member at a time", "a 1 gpu waits, b 1 gpu waits, c 1 waits", "admit a, wait b, admit c", nil},
		{"an idle member", "a 1 gpu always, b 1 gpu waits", "preempt a, wait b", nil},
		{"a member that ends", "a 1 gpu leaves stops, b 1 gpu waits 1h", "wait b", nil},
		{"a busy member", "a 1 gpu busy, b 1 gpu waits 9s", "wait b", nil},
		{"its lock time ends", "a 1 gpu busy, b 1 gpu waits 10s", "drain a, wait b", nil},
		{"but not before it has served", "a 1 gpu fresh, b 1 gpu waits 10s", "wait b", nil},
		{"a member that loads", "a 1 gpu starts stuck, b 1 gpu waits 3m", "wait b", nil},
		{"one that never gets ready", "a 1 gpu starts, b 1 gpu waits 3m", "drain a, wait b", nil},
		{"an endless request", "a 1 gpu busy, b 1 gpu waits 3m", "refuse b", nil},
	} {
		s := machine(1000, replicas(c.replicas))
		if c.change != nil {
			c.change(&s)
		}
		if got := describe(s); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestUnknownProgramsStartAtOnceOnALargeMachine(t *testing.T) {
	got := describe(machine(24000, slices.Repeat(replicas("a 0 waits"), 40)))
	if strings.Count(got, "admit") != 40 {
		t.Error(got)
	}
}

func TestRulesHoldForAnySnapshot(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	for range 3000 {
		var items []string
		for i := range 1 + random.IntN(10) {
			phase := pick("", "", "fresh", "sleeps", "starts", "leaves", "leaves stops", "waits", "waits", "waits extra", "waits sleeps", "waits sleeps stops")
			items = append(items, fmt.Sprint("f", i, " ", random.IntN(400), " ", phase, pick(" ", " ", " busy", " always", " needed", " just-used"), pick(" ", " ", " gpu"), pick(" 0s", " 40s", " 1h")))
		}
		text := strings.Join(items, ", ")
		s := Snapshot{Measured: true, Free: random.Int64N(1000 * mib), MaxAwake: 1 + random.IntN(8), Replicas: replicas(text)}
		if broken := brokenRule(s); broken != "" || !slices.Equal(s.Replicas, replicas(text)) {
			t.Fatalf("%s\n%s, with %d MiB and a quota of %d\n%s", broken, text, s.Free/mib, s.MaxAwake, describe(s))
		}
	}
}

func brokenRule(s Snapshot) string {
	awake, members, answers := 0, 0, map[int]int{}
	count := func(r Replica) {
		if !r.Stopping {
			awake++
		}
		if r.Group != "" {
			members++
		}
	}
	for _, r := range s.Replicas {
		if r.Phase.Awake() {
			count(r)
		}
	}
	for _, step := range Decide(s) {
		r := s.Replicas[step.Replica]
		if step.Action < ActionPreempt {
			answers[step.Replica]++
		}
		switch step.Action {
		case ActionAdmit, ActionOvercommit:
			count(r)
			if !r.Stopping && (awake > s.MaxAwake || r.Group != "" && members > 1) {
				return "too many run"
			}
		case ActionRefuse:
			if r.Stopping || r.Extra || !r.Preemptible && step.Shortage == ShortageMemory {
				return "a replica is refused that must wait or run"
			}
		case ActionPreempt, ActionStop, ActionHoldRequests:
			if r.JustUsed && step.Action == ActionPreempt || r.InUse || r.Needed || r.AwaitsFirstRequest || !r.Preemptible && step.Shortage != ShortageGroupLock {
				return "a function is preempted that must stay"
			}
			if s.Replicas[step.For].Extra {
				return "a function is preempted for an extra replica"
			}
		}
	}
	for i, r := range s.Replicas {
		if r.Waits != (answers[i] == 1) {
			return "not one answer for each replica in the queue"
		}
	}
	return ""
}

// Programs of known sizes are all requested at once, and take random times for each phase.
func TestBurstIsServedWithinTheLimit(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 30 {
		var all []Replica
		for i := range 20 {
			all = append(all, replicas(fmt.Sprint("f", i, " ", 1+random.IntN(1+random.IntN(950)), " waits"))...)
		}
		for round := 0; slices.ContainsFunc(all, func(r Replica) bool { return r.InUse }); round++ {
			s := machine(1000, all)
			if s.Free < 0 || round > 2000 {
				t.Fatalf("round %d, %d MiB free: %s", round, s.Free/mib, describe(s))
			}
			for _, step := range Decide(s) {
				switch r := &all[step.Replica]; step.Action {
				case ActionAdmit:
					r.Phase, r.Age, r.Waits, r.Grows = PhaseStarting, 0, false, true
				case ActionPreempt:
					r.Phase, r.Age = PhaseStopping, 0
				case ActionRefuse, ActionOvercommit:
					t.Fatalf("%+v", step)
				}
			}
			for i := range all {
				r := &all[i]
				r.Age += time.Second
				switch {
				case random.IntN(4) > 0:
				case r.Phase == PhaseStarting:
					r.Phase, r.Age, r.Used = PhaseRunning, 0, r.Peak
				case r.Phase == PhaseRunning:
					r.InUse, r.Grows = false, false
				case r.Phase == PhaseStopping:
					r.Phase, r.Used = PhaseNoProcess, 0
				}
			}
		}
	}
}
