package logs

import "time"

// WaitForSink makes the Writer wait for a slow sink, so that a busy machine does not look
// like a stalled one.
func (w *Writer) WaitForSink() *Writer {
	w.stallTimeout = time.Hour
	return w
}
