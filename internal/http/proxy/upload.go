package proxy

import (
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

const (
	// chunkHeaderSize is the space for the size line of a chunk of up to
	// copyBufferSize bytes.
	chunkHeaderSize = 8
	// lingerTimeout is how long a client may continue to send a body that the
	// upstream does not read. If the connection was closed immediately, the client
	// might not be able to read the response.
	lingerTimeout = 500 * time.Millisecond
	// uploadIdleTimeout is how long the rest of a body may stand still after a successful response is complete. After
	// other responses it is lingerTimeout, because most clients then stop sending.
	uploadIdleTimeout = 10 * time.Second
	// uploadEndGrace is how long the end of a response waits for the end of the body. Usually that is enough for the
	// request to end before its client can send the next one.
	uploadEndGrace = 20 * time.Millisecond
)

// upload sends a long request body in its own goroutine, so that the upstream can
// respond before it has read everything.
type upload struct {
	r      *http.Request
	src    io.Reader
	c      *conn
	length int64  // -1 means chunked
	max    int64  // maximum length; 0 means no limit
	memory Memory // may be nil

	// moves counts the reads and writes.
	moves atomic.Int64
	// canceled means that the rest of the body is not wanted.
	canceled atomic.Bool

	// done is closed when the goroutine ends. Only then can the fields below be read.
	done     chan struct{}
	err      error // error of the client's body
	complete bool  // the complete body was written
}

// startUpload starts the upload. finishUpload waits for its end.
func (x *exchange) startUpload() {
	u := &upload{r: x.r, c: x.conn, length: x.length, max: x.request.MaxBody, memory: x.request.Memory, done: make(chan struct{})}
	u.src = &bodyReader{request: x.request, upload: u}
	x.upload = u
	go u.run()
}

func (u *upload) run() {
	defer close(u.done)
	if err := u.copy(); err != nil && !u.canceled.Load() {
		// The upstream must not treat the received part as the complete body.
		u.err = requestbody.ConvertReadError(u.r, err)
		u.c.abort()
	}
}

// copy returns only errors of the client's body. If the upstream stops reading, its
// response contains the reason.
func (u *upload) copy() error {
	buffer := uploadBuffer{memory: u.memory}
	defer buffer.free()
	var sent int64
	for {
		buf := buffer.forLength(max(u.length, sent))
		n, err := u.src.Read(buf[chunkHeaderSize : len(buf)-2])
		sent += int64(n)
		switch {
		case u.max > 0 && sent > u.max:
			return requestbody.ErrTooLarge
		case err == io.EOF && u.length >= 0 && sent != u.length:
			return io.ErrUnexpectedEOF
		}
		u.moves.Add(1)
		if n > 0 && !u.write(buf, n) {
			return nil
		}
		if err == io.EOF {
			return u.writeEnd()
		}
		if err != nil {
			return err
		}
	}
}

// write sends the n bytes of buf that follow chunkHeaderSize in one system call, as a
// chunk if the length of the body is unknown. It reports whether that succeeded.
func (u *upload) write(buf []byte, n int) (ok bool) {
	if u.canceled.Load() {
		return false
	}
	b := buf[chunkHeaderSize : chunkHeaderSize+n]
	if u.length < 0 {
		var size [chunkHeaderSize]byte
		line := append(strconv.AppendInt(size[:0], int64(n), 16), '\r', '\n')
		start := chunkHeaderSize - len(line)
		copy(buf[start:], line)
		b = append(buf[start:chunkHeaderSize+n], '\r', '\n')
	}
	_, err := u.c.Write(b)
	u.moves.Add(1)
	u.c.QuickAck() // see exchange.connect
	return err == nil
}

// writeEnd sends the last chunk and the trailers. The server sets their values when the
// body has been read to its end.
func (u *upload) writeEnd() error {
	if u.length < 0 {
		end, ok := appendTrailers([]byte("0\r\n"), u.r.Trailer)
		if !ok {
			return errMalformedTrailer
		}
		if _, err := u.c.Write(end); err != nil {
			return nil
		}
	}
	u.complete = true
	return nil
}

// finishUpload ends the upload, if there is one, and returns the error of the
// exchange: err, or the error of the request body that has caused it.
func (x *exchange) finishUpload(err error) error {
	u := x.upload
	if u == nil {
		return err
	}
	x.task.MarkBlocking()
	if err == nil {
		x.awaitUploadEnd(u.done, u.moves.Load)
	} else {
		x.awaitUploadError()
	}
	if !isClosed(u.done) {
		u.canceled.Store(true)
		x.conn.abort()
		if x.request.reading.Load() {
			// The upload may be waiting for data of the client. If the response is complete,
			// the client may be waiting for it, and the server reads the rest.
			deadline := time.Now()
			if err != nil {
				deadline = deadline.Add(lingerTimeout)
			}
			_ = http.NewResponseController(x.w).SetReadDeadline(deadline)
		}
		<-u.done
	}
	x.head.keepAlive = x.head.keepAlive && u.complete
	if err != nil && u.err != nil {
		return u.err
	}
	return err
}

// awaitUploadEnd is called when the response is complete, and waits until the body is sent, or stands still. The
// upstream may be reading it yet, and the client may be waiting for the response before it sends more.
func (x *exchange) awaitUploadEnd(sent <-chan struct{}, moves func() int64) {
	timer := time.NewTimer(uploadEndGrace)
	defer timer.Stop()
	pause, success := lingerTimeout, x.head.status < http.StatusMultipleChoices
	if success {
		pause = uploadIdleTimeout
	}
	for before := int64(-1); ; {
		select {
		case <-sent:
			return
		case <-timer.C:
		}
		now, deadline := moves(), wait.Earlier(x.deadline(), time.Now().Add(pause))
		if now == before || time.Until(deadline) <= 0 {
			return
		}
		if before < 0 {
			httpserver.EndResponse(x.w, success)
		}
		before = now
		timer.Reset(time.Until(deadline))
	}
}

// awaitUploadError waits for the error of the upload if ctx is canceled. When a body
// breaks off or stalls, the server first cancels the context, as if the client had
// disconnected, and then returns the error of the read, which determines the response.
func (x *exchange) awaitUploadError() {
	if x.ctx.Err() == nil {
		return
	}
	timer := time.NewTimer(lingerTimeout)
	defer timer.Stop()
	select {
	case <-x.upload.done:
	case <-timer.C:
	}
}
