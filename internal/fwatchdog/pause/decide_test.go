package pause

import (
	"slices"
	"testing"
)

func TestDecide(t *testing.T) {
	grows := func(size int64) state { return state{size: size, growing: true} }
	waits := func(size int64) state { return state{size: size, growing: true, paused: true} }
	for name, c := range map[string]struct {
		situation // of 1000
		all       []state
		paused    []int
		victim    int
	}{
		"alone":                        {situation{step: 9}, []state{grows(990)}, nil, -1},
		"plenty of memory":             {situation{step: 9}, []state{grows(90), grows(90)}, nil, -1},
		"known to fit":                 {situation{step: 9, known: 280}, []state{grows(250), grows(200), grows(100)}, nil, -1},
		"two of three fit":             {situation{step: 9, known: 360}, []state{grows(150), grows(200), grows(170)}, []int{0}, -1},
		"unknown size":                 {situation{step: 9}, []state{grows(165), grows(170), grows(160), {size: 5}}, []int{0, 2}, -1},
		"below half":                   {situation{step: 90}, []state{grows(250), grows(249)}, nil, -1},
		"below half again":             {situation{known: 600}, []state{waits(250), waits(200)}, nil, -1},
		"nothing grows":                {situation{known: 480}, []state{{size: 480}, {size: 470}}, nil, -1},
		"SIGTERM":                      {situation{known: 600}, []state{{size: 600}, {size: 200, growing: true, stopping: true}}, nil, -1},
		"the largest does nothing":     {situation{known: 500, stalled: patience}, []state{{size: 500}, waits(150), waits(140)}, []int{1}, -1},
		"and only the reserve is free": {situation{known: 600, stalled: patience}, []state{{size: 600}, waits(320)}, []int{1}, -1},
		"possibly a deadlock":          {situation{known: 600, stalled: deadlockTime}, []state{{size: 600}, waits(320)}, nil, -1},
		"every pause ends":             {situation{known: 600, stalled: maxStall}, []state{{size: 600}, waits(380)}, nil, -1},
		"pausing is not enough":        {situation{step: 9}, []state{waits(200), grows(770)}, []int{0}, 1},
	} {
		c.limit, c.free = 1000, 1000
		for _, r := range c.all {
			c.free -= r.size
		}
		var paused []int
		for i, pause := range c.decide(c.all) {
			if pause {
				paused = append(paused, i)
			}
		}
		if victim := c.situation.victim(c.all); !slices.Equal(paused, c.paused) || victim != c.victim {
			t.Errorf("%s: pauses %v and ends %d, want %v and %d", name, paused, victim, c.paused, c.victim)
		}
	}
}
