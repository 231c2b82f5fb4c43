package proxy

import "io"

// minSpliceSize is the shortest rest of a body for which a pipe is cheaper than a copy.
const minSpliceSize = 32 << 10

// copyLargeBody sends a long body of known length to the client. What has arrived already goes through a
// pipe, or is added to the buffer, so that it is sent together with what is buffered. Both may lose an
// error of the connection, but the next read then shows that the body is incomplete.
func (x *exchange) copyLargeBody() error {
	x.watchUpstream()
	to, _ := x.w.(io.ReaderFrom)
	left := x.head.length
	for first := true; left > 0; first = false {
		if to != nil && x.awaitsWait {
			n, err := x.splice(to, left)
			if err != nil {
				return clientError{err}
			}
			left -= n
			if n > 0 {
				continue
			}
		}
		if len(x.in.buffered()) == 0 {
			if err := x.readMore(false); err != nil {
				return err
			}
		} else if first && x.in.full && int64(len(x.in.buffered())) < left {
			x.in.readAhead(x.request.Memory)
		}
		n := min(left, int64(len(x.in.buffered())))
		if err := x.copyContent(n, false); err != nil {
			return err
		}
		left -= n
	}
	return nil
}

// splice sends what is buffered and what has arrived since, up to left bytes. It returns 0 if it has
// sent nothing.
func (x *exchange) splice(to io.ReaderFrom, left int64) (sent int64, _ error) {
	buffered := x.in.buffered()
	left -= int64(len(buffered))
	if left < minSpliceSize {
		return 0, nil
	}
	pipe := x.conn.FillPipe(left)
	if pipe == nil {
		return 0, nil
	}
	defer pipe.Free()
	pipe.Prefix = buffered
	x.in.skip(len(buffered))
	x.in.total += pipe.Len()
	return to.ReadFrom(pipe)
}

// readAhead moves to a large buffer, and adds what has arrived.
func (b *reader) readAhead(m Memory) {
	b.useLargeBuffer(m)
	if b.large != nil && b.w < len(b.buf) {
		n, _ := b.src.TryRead(b.buf[b.w:])
		b.w, b.total = b.w+n, b.total+n
	}
}
