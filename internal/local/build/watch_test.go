package build

import (
	"context"
	"io"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// testServer runs nothing, and expects valid stack files.
type testServer struct {
	t     *testing.T
	apply func()
}

func (s testServer) ApplyChanges()              { s.apply() }
func (s testServer) RejectStack(err error)      { s.t.Error(err) }
func (s testServer) DirectoriesInUse() []string { return nil }

// A file that has lost its last lines is used only when the rest does not follow.
func TestWatchWaitsForRestOfFile(t *testing.T) {
	const start, rest = "functions:\n  a: {fprocess: cat}\n", "  b: {fprocess: cat}\n"
	sources, dir := t.TempDir(), t.TempDir()
	write(t, sources, "stack.yaml", start+rest)
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		p, err := New(Config{Stack: filepath.Join(sources, "stack.yaml"), Dir: dir, Output: io.Discard})
		if err == nil {
			err = p.Build(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		var reloads atomic.Int32
		go p.Watch(ctx, testServer{t, func() { reloads.Add(1) }})
		for i, step := range []struct {
			text               string
			wait               time.Duration
			functions, reloads int
		}{{start, 2 * time.Second, 2, 0}, {start + rest, time.Minute, 2, 0}, {start, 4 * time.Second, 1, 1}, {start + rest, time.Second, 2, 2}} {
			write(t, sources, "stack.yaml", step.text)
			synctest.Sleep(step.wait + time.Millisecond) // between two ticks
			if file, _ := p.Load(); len(file.Functions) != step.functions || int(reloads.Load()) != step.reloads {
				t.Errorf("step %d: got %d functions after %d reloads, want %+v", i, len(file.Functions), reloads.Load(), step)
			}
		}
	})
}
