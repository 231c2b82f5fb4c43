package capacity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestSharesOfAGroup(t *testing.T) {
	for _, c := range []struct{ name, replicas, want string }{
		{"small members run together", "a 1 40% busy, b 1 60% waits", "admit b"},
		{"the default is the whole", "a 1 1%, b 1 gpu waits", "preempt a, wait b"},
		{"also for a holder", "a 1 gpu, a 1 gpu, b 1 1% waits", "preempt a, wait b"},
		{"replicas without a share run together", "a 1 gpu, a 1 gpu waits extra", "admit a"},
		{"each replica needs its share", "a 1 40%, a 1 40% waits, a 1 40% waits", "admit a, wait a"},
		{"one that never fits blocks nobody", "a 1 60% busy, a 1 60% waits 1h, b 1 40% waits", "wait a, admit b"},
		{"nobody stops for an extra one", "b 1 60%, a 1 30% busy, a 1 30% waits extra 1h", "wait a"},
		{"the longest idle one stops", "a 1 30%, b 1 30%, c 1 30%, d 1 40% waits", "preempt a, wait d"},
		{"as many as needed", "a 1 30%, b 1 30%, c 1 30%, d 1 70% waits", "preempt a, preempt b, wait d"},
		{"and no more", "a 1 10%, b 1 60%, c 1 80% waits", "preempt b, wait c"},
		{"one that leaves is enough", "a 1 40%, b 1 40% leaves stops, c 1 60% waits", "wait c"},
		{"an idle one before a busy one", "a 1 40% busy, b 1 40%, c 1 60% waits", "preempt b, wait c"},
		{"a dependency is last", "a 1 40% needed, b 1 40% busy, c 1 60% waits 10s", "drain b, wait c"},
		{"an idle one serves while a busy one has its turn", "a 1 40%, b 1 40% busy, c 1 gpu waits", "wait c"},
		{"or loads", "a 1 40%, b 1 40% starts young, c 1 gpu waits 1m", "wait c"},
		{"then both stop", "a 1 40% busy, b 1 40% busy, c 1 gpu waits 10s", "drain a, drain b, wait c"},
		{"a drain is finished", "a 1 40% just-used, b 1 40% busy paused, c 1 60% waits 11s", "drain b, wait c"},
		{"a small one does not pass", "a 1 40% busy, b 1 gpu waits, c 1 10% waits", "wait b, wait c"},
		{"nor as a dependency", "b 1 gpu waits, c 1 10% waits urgent", "wait c, admit b"},
		{"unless a holder waits for it", "a 1 40% fresh, b 1 gpu waits, c 1 10% waits urgent awaited", "admit c, wait b"},
		{"a failed one tries what is free", "a 1 40%, b 1 40% waits failed", "admit b"},
		{"but takes no more", "a 1 40%, b 1 70% waits failed", "wait b"},
	} {
		if got := describe(machine(1000, replicas(c.replicas))); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// groupSimulation runs the members of one group in rounds of a second. Starts, requests and stops take random times.
type groupSimulation struct {
	random *rand.Rand
	// members has one replica of each function, as it joins the queue.
	members []Replica
	// copies is how many replicas each member starts, and load the probability of a request in a round.
	copies []int
	load   []float64
	all    []Replica
}

func newGroupSimulation(seed uint64) *groupSimulation {
	g := &groupSimulation{random: rand.New(rand.NewPCG(seed, 5))}
	for i := range 2 + g.random.IntN(5) {
		r := replicas(fmt.Sprint("f", i, " 1 gpu waits"))[0]
		r.Share = Share(g.random.IntN(8)) * WholeGroup / 10
		r.Urgent = r.Share > 0 && g.random.IntN(4) == 0
		g.members = append(g.members, r)
		g.copies = append(g.copies, 1+g.random.IntN(2))
		g.load = append(g.load, []float64{0.02, 0.3, 1}[g.random.IntN(3)])
	}
	return g
}

func (g *groupSimulation) update(function string, change func(*Replica)) {
	for i := range g.all {
		if r := &g.all[i]; r.Function == function && !r.Stopping {
			change(r)
		}
	}
}

func (g *groupSimulation) sendRequests() {
	for i, member := range g.members {
		exists := false
		requested := g.random.Float64() < g.load[i]
		finished := g.random.IntN(2) == 0
		g.update(member.Function, func(r *Replica) {
			exists = true
			if requested && !r.Paused {
				r.InUse = true
			} else if finished && !r.AwaitsFirstRequest {
				r.InUse = false
			}
			r.Idle += time.Second
			if r.InUse {
				r.Idle = 0
			}
			r.JustUsed = r.Idle < contract.MinIdleBeforePreempt
		})
		if requested && !exists {
			g.all = append(g.all, slices.Repeat([]Replica{member}, g.copies[i])...)
		}
	}
}

// takeSteps reports whether a replica was refused.
func (g *groupSimulation) takeSteps() (refused bool) {
	steps := Decide(machine(1000, g.all))
	for i := range g.all {
		g.all[i].Paused = false
	}
	for _, step := range steps {
		switch r := &g.all[step.Replica]; step.Action {
		case ActionAdmit:
			r.Phase = PhaseStarting
			r.Age = 0
			r.Waits = false
			r.AwaitsFirstRequest = true
			for i := step.Replica; i < len(g.all); i++ {
				g.all[i].Stalled = 0
			}
		case ActionPreempt, ActionDrain:
			isQuiet := !r.JustUsed
			g.update(r.Function, func(r *Replica) {
				r.Paused = true
				r.Stopping = isQuiet
			})
		case ActionRefuse:
			refused = true
		}
	}
	return refused
}

func (g *groupSimulation) advance() {
	var left []Replica
	for _, r := range g.all {
		r.Age += time.Second
		r.Stalled += time.Second
		phaseEnds := g.random.IntN(3) == 0
		if r.Stopping {
			r.Phase = PhaseStopping
			if r.Waits || phaseEnds {
				continue
			}
		} else if r.Phase == PhaseStarting && phaseEnds {
			r.Phase = PhaseRunning
			r.StartTime = r.Age
			r.AwaitsFirstRequest = false
		}
		left = append(left, r)
	}
	g.all = left
}

// held returns the sum of the shares, and the functions that have them.
func (g *groupSimulation) held() (total Share, holders map[string]bool) {
	holders = map[string]bool{}
	for _, r := range g.all {
		if !r.Phase.Awake() {
			continue
		}
		if r.Share == 0 && !holders[r.Function] {
			total += WholeGroup
		}
		total += r.Share
		holders[r.Function] = true
	}
	return total, holders
}

func TestSharesFitAndEveryMemberGetsItsTurn(t *testing.T) {
	const roundsPerTurn = 60 // a start, the lock time, a drain and a stop
	mostHolders := 0
	for seed := range uint64(60) {
		g := newGroupSimulation(seed)
		waited := map[string]int{}
		for round := range 600 {
			g.sendRequests()
			refused := g.takeSteps()
			total, holders := g.held()
			if refused || total > WholeGroup {
				t.Fatalf("seed %d, round %d: refused %t, shares %d: %+v", seed, round, refused, total, g.all)
			}
			mostHolders = max(mostHolders, len(holders))
			for _, member := range g.members {
				name := member.Function
				waited[name]++
				if holders[name] || !slices.ContainsFunc(g.all, func(r Replica) bool { return r.Function == name }) {
					waited[name] = 0
				}
				if waited[name] > roundsPerTurn*len(g.members) {
					t.Fatalf("seed %d, round %d: %s starves: %+v", seed, round, name, g.all)
				}
			}
			g.advance()
		}
	}
	if mostHolders < 3 {
		t.Errorf("at most %d members have run together", mostHolders)
	}
}
