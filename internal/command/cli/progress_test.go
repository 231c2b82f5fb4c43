package cli

import (
	"testing"

	"github.com/weir-run/weir/internal/command/dataset"
)

func TestRetriesGetNoEstimateOfTheTimeLeft(t *testing.T) {
	for want, p := range map[string]dataset.Progress{
		"40 of 100 done, 0 failed, 2 retrying, 10.0/s, 6s left": {Total: 100, Done: 40, Retrying: 2},
		"98 of 100 done, 0 failed, 2 retrying, 10.0/s":          {Total: 100, Done: 98, Retrying: 2},
	} {
		if got := progressText(p, 10); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
