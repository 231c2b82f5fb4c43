package child

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// maxLogHistoryBytes limits the memory for the output of one function, in bytes.
	maxLogHistoryBytes = 1 << 20
	// logLineOverheadBytes is the memory that a logLine needs besides its text.
	logLineOverheadBytes = 64
)

type logLine struct {
	at            time.Time
	replica, text string
	source        lineSource
}

// History stores the last output of a function. Readers never delay the replicas. Its zero value is empty.
type History struct {
	mu      sync.Mutex
	lines   []logLine
	dropped int // the number of lines before lines[0]
	size    int
	closed  bool
	changed chan struct{} // closed at the next change; nil if nobody waits
}

func (h *History) add(replica string, source lineSource, text string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines = append(h.lines, logLine{at: time.Now(), replica: replica, text: text, source: source})
	for h.size += len(text) + logLineOverheadBytes; h.size > maxLogHistoryBytes; h.dropped++ {
		h.size -= len(h.lines[0].text) + logLineOverheadBytes
		h.lines[0], h.lines = logLine{}, h.lines[1:]
	}
	h.notify()
}

// NextLine returns the number that the next line will have.
func (h *History) NextLine() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dropped + len(h.lines)
}

// Close ends the readers that follow the history.
func (h *History) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	h.notify()
}

func (h *History) notify() {
	if h.changed != nil {
		close(h.changed)
		h.changed = nil
	}
}

// linesFrom returns the lines from number n on that are still stored, and the number of the first one. changed is nil
// if the history is closed.
func (h *History) linesFrom(n int) (lines []logLine, first int, changed <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.changed == nil && !h.closed {
		h.changed = make(chan struct{})
	}
	first = max(n, h.dropped)
	return slices.Clone(h.lines[first-h.dropped:]), first, h.changed
}

// Read passes the requested lines to yield. With Follow, it returns when ctx ends or the history is closed.
func (h *History) Read(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	for next, past := 0, true; ; past = false {
		lines, first, changed := h.linesFrom(next)
		missed := first - next
		next = first + len(lines)
		lines = slices.DeleteFunc(lines, func(l logLine) bool {
			return r.Instance != "" && l.replica != r.Instance || r.Since != nil && l.at.Before(*r.Since)
		})
		if past && r.Tail > 0 {
			lines = lines[max(0, len(lines)-r.Tail):]
		}
		if !past && missed > 0 {
			lines = slices.Insert(lines, 0, logLine{at: time.Now(), text: fmt.Sprintf("weir: %d lines are missing here: the function writes faster than its log is read", missed)})
		}
		for _, l := range lines {
			if err := yield(logs.Message{Name: r.Name, Namespace: r.Namespace, Instance: l.replica, Timestamp: l.at, Text: l.text}); err != nil {
				return err
			}
		}
		if !r.Follow {
			return nil
		}
		if changed == nil {
			return fmt.Errorf("%w: it was removed from the stack", function.ErrNotFound)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}
