package httpserver

import (
	"io"
	"net/http"
	"os"

	"github.com/weir-run/weir/internal/http/socket"
)

// ReadFrom implements io.ReaderFrom. It lets the kernel copy files and pipes if the length is known.
func (w *response) ReadFrom(src io.Reader) (int64, error) {
	if p, ok := src.(*socket.Pipe); ok && w.status != 0 && w.length >= 0 && w.head.method != http.MethodHead {
		return w.writePipe(p)
	}
	limited, _ := src.(*io.LimitedReader)
	left := w.length - w.written
	if limited != nil {
		src, left = limited.R, min(left, limited.N)
	}
	file, ok := src.(*os.File)
	if !ok || left <= 0 || w.status == 0 || w.head.method == http.MethodHead || !allowsBody(w.status) {
		if limited != nil {
			src = limited
		}
		return io.Copy(struct{ io.Writer }{w}, src)
	}
	if err := w.FlushError(); err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	n, err := w.conn.writeFile(file, left)
	w.written += n
	if limited != nil {
		limited.N -= n
	}
	w.recordWriteError(err)
	return n, err
}

// writePipe writes the content of p. The response has a Content-Length and a body.
func (w *response) writePipe(p *socket.Pipe) (int64, error) {
	n := len(p.Prefix) + p.Len()
	if err := w.beginWrite(n); err != nil {
		return 0, err
	}
	w.next = socket.HintMoreWrites
	err := w.flush(p.Prefix, false)
	w.next = socket.HintUnknown
	if err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.recordWriteError(w.conn.writePipe(p, w.onWait))
	return int64(n - p.Len()), w.failed
}
