package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/weir-run/weir/internal/http/http1"
)

const (
	// copyBufferSize is the size of the buffer for a long request.
	copyBufferSize = 64 << 10
	// maxChunkLineLength is the maximum length of the size line of a chunk with its
	// extensions, as in net/http.
	maxChunkLineLength = 4<<10 - 2
)

var (
	errMalformedChunk = errors.New("malformed chunk")

	copyBuffers = sync.Pool{New: func() any { return new([copyBufferSize]byte) }}
)

// copyBody sends the body of the response to the client.
func (x *exchange) copyBody() (err error) {
	if x.r.ProtoMajor > 1 && x.head.length < 0 && x.request.Memory != nil {
		x.backlog, x.burst = &backlogWatcher{request: x.request, w: x.w}, 0
		defer func() { err, x.backlog = cmp.Or(x.backlog.endWrite(), err), nil }()
	}
	switch {
	case x.head.chunked:
		return x.copyChunks()
	case x.head.length >= 0:
		if !x.head.streamed && x.head.length > readBufferSize {
			return x.copyLargeBody()
		}
		return x.copyContent(x.head.length, x.head.streamed)
	}
	x.head.keepAlive = false
	err = x.copyContent(-1, true)
	if err == io.EOF {
		if x.proxy.interrupted.Load() && !x.head.eventStream {
			_ = http.NewResponseController(x.w).Flush() // the last data, before the abort
			return io.ErrUnexpectedEOF
		}
		return nil
	}
	return err
}

// MarkUpstreamStopping is called before the upstream is stopped while it responds. From then on,
// a body that only the end of the connection delimits counts as incomplete, unless it is an event stream.
func (p *Proxy) MarkUpstreamStopping() { p.interrupted.Store(true) }

// copyContent sends n bytes to the client, or everything until io.EOF if n is
// negative. With flush, it flushes the response before each read that would wait.
func (x *exchange) copyContent(n int64, flush bool) error {
	for n != 0 {
		b := x.in.buffered()
		if len(b) == 0 {
			if err := x.readMore(flush); err != nil {
				return err
			}
			continue
		}
		if n >= 0 && int64(len(b)) > n {
			b = b[:n]
		}
		if x.traffic != nil {
			x.traffic.RecordData(false)
		}
		if _, err := x.w.Write(b); err != nil {
			return clientError{err}
		}
		x.in.skip(len(b))
		if n > 0 {
			n -= int64(len(b))
		}
	}
	return nil
}

func (x *exchange) readMore(flush bool) error {
	if flush && !x.conn.Readable() {
		x.head.streamed, x.burst = true, 0
		if err := http.NewResponseController(x.w).Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return clientError{err}
		}
		if x.head.eventStream {
			x.in.returnLargeBuffer(x.request.Memory)
		}
	}
	x.in.useLargeBuffer(x.request.Memory)
	isCountedStream := x.head.eventStream && x.request.Memory != nil && x.r.ProtoMajor == 1
	if x.in.large != nil || x.in.full || isCountedStream {
		x.watchUpstream()
	}
	if x.backlog != nil {
		return x.fillBetweenWrites()
	}
	return x.fillReadBuffer()
}

// fillBetweenWrites is fillReadBuffer with x.backlog. A long burst fills the kernel's buffers before that could react.
func (x *exchange) fillBetweenWrites() error {
	if err := x.backlog.endWrite(); err != nil {
		return err
	}
	if err := x.fillReadBuffer(); err != nil {
		return err
	}
	x.backlog.beginWrite()
	x.burst += len(x.in.buffered())
	if x.burst > maxInlineBody {
		return x.request.reserveTransferBuffer(MaxTransferBufferSize)
	}
	return nil
}

// copyChunks sends the content of all chunks, and the trailers.
func (x *exchange) copyChunks() error {
	for {
		line, err := x.chunkLine()
		if err != nil {
			return err
		}
		size, err := chunkSize(line)
		if err != nil {
			return err
		}
		if size == 0 {
			return x.copyTrailers()
		}
		if err := x.copyContent(size, true); err != nil {
			return err
		}
		line, err = x.chunkLine()
		if err != nil {
			return err
		}
		if len(line) > 0 {
			return errMalformedChunk
		}
	}
}

// chunkLine returns the next line without its CRLF. It is valid until the next
// read.
func (x *exchange) chunkLine() ([]byte, error) {
	for {
		b := x.in.buffered()
		if n := bytes.IndexByte(b, '\n'); n >= 0 {
			if n == 0 || n > maxChunkLineLength || b[n-1] != '\r' || bytes.IndexByte(b[:n-1], '\r') >= 0 {
				return nil, errMalformedChunk
			}
			x.in.skip(n + 1)
			return b[:n-1], nil
		}
		if len(b) > maxChunkLineLength {
			return nil, errMalformedChunk
		}
		if err := x.readMore(true); err != nil {
			return nil, err
		}
	}
}

// chunkSize reads the hexadecimal size before a chunk's extensions.
func chunkSize(line []byte) (int64, error) {
	if i := bytes.IndexByte(line, ';'); i >= 0 {
		line = line[:i]
	}
	line = bytes.TrimRight(line, " \t")
	// 15 digits cannot overflow.
	if len(line) == 0 || len(line) > 15 {
		return 0, errMalformedChunk
	}
	var n int64
	for _, c := range line {
		switch {
		case http1.IsDigit(c):
			c -= '0'
		case 'a' <= c && c <= 'f':
			c -= 'a' - 10
		case 'A' <= c && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, errMalformedChunk
		}
		n = n<<4 | int64(c)
	}
	return n, nil
}

// announceTrailers copies the names that the upstream announces.
func (x *exchange) announceTrailers(h http.Header) {
	if !x.head.chunked {
		return
	}
	for _, list := range x.head.trailers {
		for name := range strings.SplitSeq(list, ",") {
			name = http.CanonicalHeaderKey(strings.Trim(name, " \t"))
			if http1.ValidName(name) && forwardable(name) && !x.head.isDroppedHeader(name) {
				h.Add("Trailer", name)
			}
		}
	}
}

// copyTrailers reads the trailers after the last chunk and forwards them.
func (x *exchange) copyTrailers() error {
	from := 0
	for {
		b := x.in.buffered()
		if bytes.HasPrefix(b, []byte("\r\n")) {
			x.in.skip(2)
			return nil
		}
		n, complete := http1.HeadEnd(b, from)
		if x.in.heads+n > maxHeadSize {
			return errHeaderTooLarge
		}
		if complete {
			x.in.skip(n)
			return x.writeTrailers(string(b[:n]))
		}
		from = max(0, n-3)
		if err := x.readMore(true); err != nil {
			return err
		}
	}
}

func (x *exchange) writeTrailers(block string) error {
	if strings.Count(block, "\n") != strings.Count(block, "\r\n") {
		return errMalformedChunk // every line of a chunked body ends in CRLF
	}
	fields, err := parseFields(x.head.fields[:0], block)
	if err != nil {
		return err
	}
	x.head.fields = fields
	h := x.w.Header()
	announced := h["Trailer"]
	flushed := false
	for _, f := range fields {
		if !forwardable(f.name) || x.head.isDroppedHeader(f.name) {
			continue
		}
		if http1.HasToken(announced, f.name) {
			h.Add(f.name, f.value)
			continue
		}
		if !flushed {
			// Otherwise the server sends a short response with a Content-Length, and
			// without the trailers that were not announced.
			_ = http.NewResponseController(x.w).Flush()
			flushed = true
		}
		h.Add(http.TrailerPrefix+f.name, f.value)
	}
	return nil
}
