package fleet

import (
	"context"
	"slices"
	"sync"

	"github.com/openfaas/faas-provider/logs"
)

// This file combines several logs into one.

// MergeLogs reads all sources at once, and passes their lines to yield in order of time. It stores only the
// next line of each. It returns the error of yield alone, or else the result of read for each source.
func MergeLogs[S any](ctx context.Context, sources []S, read func(context.Context, S, func(logs.Message) error) error, yield func(S, logs.Message) error) []error {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type stream struct {
		source S
		lines  chan logs.Message
		next   logs.Message
	}
	var open []*stream
	errs := make([]error, len(sources))
	for i, source := range sources {
		s := &stream{source: source, lines: make(chan logs.Message)}
		open = append(open, s)
		readers.Go(func() {
			defer close(s.lines)
			errs[i] = read(ctx, source, SendLogsTo(ctx, s.lines))
		})
	}
	hasEnded := func(s *stream) bool {
		var ok bool
		s.next, ok = <-s.lines
		return !ok
	}
	for open = slices.DeleteFunc(open, hasEnded); len(open) > 0; {
		first := slices.MinFunc(open, func(a, b *stream) int { return a.next.Timestamp.Compare(b.next.Timestamp) })
		if err := yield(first.source, first.next); err != nil {
			return []error{err}
		}
		open = slices.DeleteFunc(open, func(s *stream) bool { return s == first && hasEnded(s) })
	}
	return errs
}

// SendLogsTo returns a function that sends a line to a channel, unless ctx is done first.
func SendLogsTo(ctx context.Context, lines chan<- logs.Message) func(logs.Message) error {
	return func(m logs.Message) error {
		select {
		case lines <- m:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
