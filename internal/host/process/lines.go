package process

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf8"
)

const (
	// readSize is less than a pipe can contain (64 KiB by default), because most
	// lines are short.
	readSize = 16 << 10
	// maxKeptBuffer is the largest buffer that is reused after a long line.
	maxKeptBuffer = 256 << 10
)

// CopyLines copies src to dst until EOF, with one Write per line. format appends the
// text to write to dst; it gets the line without its newline and must append one. If
// format is nil, lines are written unchanged. Lines of more than max bytes are split
// into lines of max bytes, or before the UTF-8 character that would be cut; 0 or less means
// no limit. The last line does not need a newline.
//
// If dst fails, CopyLines still reads src to the end, so that the process that writes
// to it does not block. It returns the first error of dst, otherwise that of src.
func CopyLines(dst io.Writer, src io.Reader, max int, format func(dst, line []byte) []byte) error {
	c := lineCopier{dst: dst, max: max, format: format}
	buf := make([]byte, readSize)
	for {
		n, err := src.Read(buf)
		c.add(buf[:n])
		if err == nil {
			continue
		}
		if len(c.partial) > 0 {
			c.write(c.partial)
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		if c.err != nil {
			return c.err
		}
		return err
	}
}

type lineCopier struct {
	dst     io.Writer
	max     int
	format  func(dst, line []byte) []byte
	partial []byte // a line without its end, at most max bytes
	out     []byte // the formatted line
	err     error  // the first error of dst
}

func (c *lineCopier) add(p []byte) {
	for len(p) > 0 {
		n := bytes.IndexByte(p, '\n')
		complete := n >= 0
		if !complete {
			n = len(p)
		}
		tooLong := c.max > 0 && len(c.partial)+n > c.max
		if tooLong {
			n, complete = c.max-len(c.partial), false
		}
		line := p[:n]
		if len(c.partial) > 0 || !complete && !tooLong {
			c.partial = append(c.partial, line...)
			line = c.partial
		}
		p = p[n:]
		if complete {
			p = p[1:]
		}
		if complete || tooLong {
			end := len(line)
			if tooLong {
				end = completeRunesLength(line)
			}
			c.write(line[:end])
			c.partial = append(resetBuffer(c.partial), line[end:]...)
		}
	}
}

// completeRunesLength returns the length of p without an incomplete character at its end, unless that is all of p.
func completeRunesLength(p []byte) int {
	for i := len(p) - 1; i > 0 && i > len(p)-utf8.UTFMax; i-- {
		if !utf8.FullRune(p[i:]) {
			return i
		}
	}
	return len(p)
}

func (c *lineCopier) write(line []byte) {
	if c.err != nil {
		return
	}
	c.out = c.out[:0]
	if c.format != nil {
		c.out = c.format(c.out, line)
	} else {
		c.out = append(append(c.out, line...), '\n')
	}
	_, c.err = c.dst.Write(c.out)
	c.out = resetBuffer(c.out)
}

// resetBuffer empties a buffer, or drops it if it is large.
func resetBuffer(b []byte) []byte {
	if cap(b) > maxKeptBuffer {
		return nil
	}
	return b[:0]
}
