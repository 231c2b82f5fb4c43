package fleet

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"
)

var errBroken = errors.New("broken")

// readLetters reads a line for each letter, whose time follows from the alphabet. At ! it fails.
func readLetters(_ context.Context, letters string, yield func(logs.Message) error) error {
	for _, letter := range letters {
		if letter == '!' {
			return errBroken
		}
		if err := yield(logs.Message{Text: string(letter), Timestamp: time.Unix(int64(letter), 0)}); err != nil {
			return err
		}
	}
	return nil
}

func TestBrokenLogDoesNotEndTheOthers(t *testing.T) {
	sources, got := []string{"adf", "", "b!", "ceg"}, ""
	errs := MergeLogs(t.Context(), sources, readLetters, func(_ string, m logs.Message) error {
		got += m.Text
		return nil
	})
	if want := []error{nil, nil, errBroken, nil}; got != "abcdefg" || !slices.Equal(errs, want) {
		t.Errorf("merging %q gives %q and %v, want abcdefg and %v", sources, got, errs, want)
	}
}

func TestErrorOfYieldEndsAllReaders(t *testing.T) {
	var ended atomic.Int32
	errs := MergeLogs(t.Context(), []string{"ace", "bdf"}, func(ctx context.Context, letters string, yield func(logs.Message) error) error {
		defer ended.Add(1)
		return readLetters(ctx, letters, yield)
	}, func(string, logs.Message) error { return errBroken })
	if !slices.Equal(errs, []error{errBroken}) || ended.Load() != 2 {
		t.Errorf("after yield has failed: %v, and %d readers have ended; want its error alone, and 2", errs, ended.Load())
	}
}
