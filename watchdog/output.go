package watchdog

import (
	"io"
	"os"
	"time"

	"github.com/weir-run/weir/internal/process"
)

// copyOutput copies the handler's output to the log until all processes have
// closed the pipe.
func (w *Watchdog) copyOutput(stream string, from *os.File, to io.Writer) {
	format := func(dst, line []byte) []byte { return append(append(dst, line...), '\n') }
	if w.cfg.PrefixLogs {
		format = func(dst, line []byte) []byte {
			dst = w.log.appendTime(dst, time.Now())
			dst = append(append(dst, stream...), ": "...)
			return append(append(dst, line...), '\n')
		}
	}
	w.handlerOutput.Add(1)
	go func() {
		defer w.handlerOutput.Done()
		defer from.Close()
		if err := process.CopyLines(to, from, w.cfg.LogBufferSize, format); err != nil {
			w.log.printf("read the handler's %s: %v", stream, err)
		}
	}()
}
