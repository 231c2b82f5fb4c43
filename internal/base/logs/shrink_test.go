package logs

import (
	"bytes"
	"strings"
	"testing"
)

func TestShrinkReleasesOnlyEmptyBuffers(t *testing.T) {
	var sink bytes.Buffer
	w := New(&sink)
	lines := strings.Repeat("line\n", 1000)
	for range 2 {
		_, _ = w.Write([]byte(lines))
		w.Shrink()
		w.Flush()
	}
	w.Shrink()
	if size := cap(w.buffer) + cap(w.spare); size > 0 {
		t.Errorf("the buffers keep %d bytes", size)
	}
	if err := w.Close(); err != nil || sink.String() != lines+lines {
		t.Errorf("%d of %d bytes were written: %v", sink.Len(), 2*len(lines), err)
	}
}
