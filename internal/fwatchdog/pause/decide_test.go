package pause

import (
	"slices"
	"testing"
)

func TestDecide(t *testing.T) {
	grows := func(size int64) jobState { return jobState{size: size, growing: true, age: precautionTime} }
	young := func(size int64) jobState { return jobState{size: size, growing: true} }
	waits := func(size int64) jobState { return jobState{size: size, growing: true, paused: true} }
	for name, c := range map[string]struct {
		memorySnapshot // of 1000
		all            []jobState
		paused         []int
		victim         int
	}{
		"alone":                           {memorySnapshot{step: 9}, []jobState{grows(990)}, nil, -1},
		"plenty of memory":                {memorySnapshot{step: 9}, []jobState{grows(90), grows(90)}, nil, -1},
		"known to fit":                    {memorySnapshot{step: 9, known: 280}, []jobState{grows(250), grows(200), grows(100)}, nil, -1},
		"a pair of unknown size":          {memorySnapshot{step: 9}, []jobState{grows(400), grows(390)}, nil, -1},
		"a pair that has just begun":      {memorySnapshot{step: 9}, []jobState{young(400), young(390)}, []int{1}, -1},
		"a pair that is known not to fit": {memorySnapshot{step: 9, known: 700}, []jobState{grows(300), grows(290)}, []int{1}, -1},
		"two of three fit":                {memorySnapshot{step: 9, known: 330}, []jobState{grows(220), grows(270), grows(240)}, []int{0}, -1},
		"unknown size":                    {memorySnapshot{step: 9}, []jobState{grows(225), grows(230), grows(220), {size: 5}}, []int{0, 2}, -1},
		"below half":                      {memorySnapshot{step: 90}, []jobState{grows(250), grows(249)}, nil, -1},
		"below half again":                {memorySnapshot{known: 600}, []jobState{waits(250), waits(200)}, nil, -1},
		"nothing grows":                   {memorySnapshot{known: 480}, []jobState{{size: 480}, {size: 470}}, nil, -1},
		"SIGTERM":                         {memorySnapshot{known: 600}, []jobState{{size: 600}, {size: 200, growing: true, stopping: true}}, nil, -1},
		"the largest does nothing":        {memorySnapshot{known: 500, stalled: stallTimeout}, []jobState{{size: 400}, waits(250), waits(240)}, []int{1}, -1},
		"and only the reserve is free":    {memorySnapshot{known: 600, stalled: stallTimeout}, []jobState{{size: 600}, waits(320)}, []int{1}, -1},
		"possibly a deadlock":             {memorySnapshot{known: 600, stalled: deadlockTimeout}, []jobState{{size: 600}, waits(320)}, nil, -1},
		"every pause ends":                {memorySnapshot{known: 600, stalled: maxStallTime}, []jobState{{size: 600}, waits(380)}, nil, -1},
		"pausing is not enough":           {memorySnapshot{step: 9}, []jobState{waits(200), grows(770)}, []int{0}, 1},
	} {
		c.limit, c.free = 1000, 1000
		for _, r := range c.all {
			c.free -= r.size
		}
		var paused []int
		for i, pause := range c.chooseJobsToPause(c.all) {
			if pause {
				paused = append(paused, i)
			}
		}
		if victim := c.memorySnapshot.chooseJobToKill(c.all); !slices.Equal(paused, c.paused) || victim != c.victim {
			t.Errorf("%s: pauses %v and ends %d, want %v and %d", name, paused, victim, c.paused, c.victim)
		}
	}
}
