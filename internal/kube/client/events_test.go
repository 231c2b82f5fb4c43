package client

import (
	"testing"
)

func TestTruncate(t *testing.T) {
	for _, c := range []struct {
		text string
		n    int
		want string
	}{{"short", 5, "short"}, {"longer", 5, "lo…"}, {"ééééé", 8, "éé…"}, {"", 3, ""}} {
		if got := truncate(c.text, c.n); got != c.want || len(got) > c.n {
			t.Errorf("truncate(%q, %d) = %q, expected %q", c.text, c.n, got, c.want)
		}
	}
}
