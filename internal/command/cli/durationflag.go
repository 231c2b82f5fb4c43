package cli

import (
	"errors"
	"time"

	"github.com/weir-run/weir/internal/base/spelling"
)

// durationFlag is the value of a flag that accepts the same durations as labels and settings.
type durationFlag time.Duration

func (f *durationFlag) Set(text string) error {
	d, ok := spelling.ParseDuration(text)
	if !ok {
		return errors.New("expected a duration such as 30s, 10m or 1d")
	}
	*f = durationFlag(d)
	return nil
}

// String returns "0" for no duration, so that the help shows no default.
func (f *durationFlag) String() string {
	if *f == 0 {
		return "0"
	}
	return time.Duration(*f).String()
}

func (*durationFlag) Type() string { return "duration" }
