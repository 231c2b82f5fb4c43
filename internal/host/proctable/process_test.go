package proctable

import "testing"

func TestMemoryIsSeenUnderGVisor(t *testing.T) {
	for status, want := range map[string]int64{
		"Name:\ta\nVmRSS:\t9 kB\nRssAnon:\t2 kB\nRssFile:\t6 kB\nRssShmem:\t1 kB\n": 3 << 10,
		"Name:\ta\nVmSize:\t20 kB\nVmRSS:\t9 kB\nVmData:\t4 kB\n":                   9 << 10,
		"": 0,
	} {
		if got := parseResidentMemory([]byte(status)); got != want {
			t.Errorf("%q: got %d, want %d", status, got, want)
		}
	}
}
