package memory

import "testing"

func TestRuntimeLimitLeavesRoomForALateCollection(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct{ forRuntime, live, want int64 }{
		"little is live":                 {forRuntime: 104, live: 32, want: 80},
		"the store grows":                {forRuntime: 104, live: 64, want: 88},
		"the store is full":              {forRuntime: 104, live: 88, want: 104},
		"others have taken the memory":   {forRuntime: 10, live: 24, want: 43},
		"and weir has half of the limit": {forRuntime: 10, live: 56, want: 64},
	} {
		m := measurement{Usage: Usage{Limit: 128 * mib}, forRuntime: c.forRuntime * mib}
		if got := m.runtimeLimit(c.live * mib); got != c.want*mib {
			t.Errorf("%s: got %d MiB, want %d", name, got/mib, c.want)
		}
	}
}
