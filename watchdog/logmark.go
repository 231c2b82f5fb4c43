package watchdog

import (
	"bytes"
	"io"
	"sync"
)

// markedWriter puts a mark before each line; see contract.EnvLogMark. Each Write must have whole lines.
type markedWriter struct {
	out  io.Writer
	mark string

	mu     sync.Mutex
	buffer []byte
}

// withMark returns out itself if mark is empty.
func withMark(out io.Writer, mark string) io.Writer {
	if mark == "" {
		return out
	}
	return &markedWriter{out: out, mark: mark}
}

func (w *markedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.buffer = w.buffer[:0]
	for line := range bytes.Lines(p) {
		w.buffer = append(w.buffer, w.mark...)
		w.buffer = append(w.buffer, line...)
	}
	if _, err := w.out.Write(w.buffer); err != nil {
		return 0, err
	}
	return len(p), nil
}
