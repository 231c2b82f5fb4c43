package space

import (
	"context"
	"sync"
)

// Turns runs functions with the same key one at a time, in order. Its zero value is ready for use.
type Turns[K comparable] struct {
	mu    sync.Mutex
	lines map[K]*turnLine
}

type turnLine struct {
	running chan struct{}
	members int
}

func (t *Turns[K]) isTaken(key K) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lines[key] != nil
}

// Do calls run when it is its turn, unless ctx ends first.
func (t *Turns[K]) Do(ctx context.Context, key K, run func()) {
	line := t.addMembers(key, 1)
	defer t.addMembers(key, -1)
	select {
	case line.running <- struct{}{}:
		defer func() { <-line.running }()
		run()
	case <-ctx.Done():
	}
}

func (t *Turns[K]) addMembers(key K, n int) *turnLine {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines == nil {
		t.lines = map[K]*turnLine{}
	}
	if t.lines[key] == nil {
		t.lines[key] = &turnLine{running: make(chan struct{}, 1)}
	}
	line := t.lines[key]
	line.members += n
	if line.members == 0 {
		delete(t.lines, key)
	}
	return line
}
