package function

import (
	"context"
	"slices"
	"sync"
)

// maxWarnings limits the texts in Warnings.
const maxWarnings = 32

// Warnings are what a provider has to say about a change that succeeded. The zero value is empty.
type Warnings struct {
	mu    sync.Mutex
	texts []string
}

type warningsKey struct{}

// CollectWarnings returns a context for a change, and the Warnings that the change adds to.
func CollectWarnings(ctx context.Context) (context.Context, *Warnings) {
	w := &Warnings{}
	return context.WithValue(ctx, warningsKey{}, w), w
}

// WarningsOf returns the Warnings of ctx, or nil if nobody collects them.
func WarningsOf(ctx context.Context) *Warnings {
	w, _ := ctx.Value(warningsKey{}).(*Warnings)
	return w
}

// Add adds a text if it is new and the limit allows it, and reports whether it did.
func (w *Warnings) Add(text string) (added bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.texts) >= maxWarnings || slices.Contains(w.texts, text) {
		return false
	}
	w.texts = append(w.texts, text)
	return true
}

// All returns the texts in the order in which they were added.
func (w *Warnings) All() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.texts)
}
