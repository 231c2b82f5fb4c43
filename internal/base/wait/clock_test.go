package wait

import (
	"testing"
	"time"
)

func TestAppendSeconds(t *testing.T) {
	for _, c := range []struct {
		d        time.Duration
		decimals int
		want     string
	}{
		{0, 4, "0.0000"},
		{49 * time.Microsecond, 4, "0.0000"},
		{50 * time.Microsecond, 4, "0.0001"},
		{999960 * time.Microsecond, 4, "1.0000"},
		{time.Hour + 1002*time.Microsecond, 6, "3600.001002"},
		{1, 9, "0.000000001"},
	} {
		if got := string(AppendSeconds([]byte("a"), c.d, c.decimals)); got != "a"+c.want {
			t.Errorf("%s with %d decimals: got %s, want a%s", c.d, c.decimals, got, c.want)
		}
	}
}

func TestNow(t *testing.T) {
	before, now, after := time.Now(), MonotonicNow(), time.Now()
	if now.Before(before) || now.After(after) {
		t.Errorf("%s is not between %s and %s", now, before, after)
	}
}
