package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
)

// lineReader reads the lines that are not blank. Lines end with LF, CRLF or CR.
type lineReader struct {
	from    *bufio.Reader
	line    int
	afterCR bool
}

func (in *lineReader) next() (record, error) {
	for {
		if r, err := in.nextOrBlank(); err != nil || !r.isBlank() {
			return r, err
		}
	}
}

func (in *lineReader) nextOrBlank() (record, error) {
	r, err := in.readLine()
	r.body = bytes.TrimPrefix(r.body, []byte(byteOrderMark)) // in any line, because files get joined
	if err == io.EOF && !r.isBlank() {
		return r, nil
	}
	return r, err
}

// readLine returns a line as soon as its end has arrived, because a pipe may pause after it.
func (in *lineReader) readLine() (r record, err error) {
	in.line++
	r.line = in.line
	for {
		if _, err := in.from.Peek(1); err != nil {
			return r, cmp.Or(encodingError(err, in.line), err)
		}
		data, _ := in.from.Peek(in.from.Buffered())
		if in.afterCR && data[0] == '\n' {
			_, _ = in.from.Discard(1)
			data = data[1:]
		}
		in.afterCR = false
		end := bytes.IndexAny(data, "\r\n")
		if end >= 0 {
			data, in.afterCR = data[:end], data[end] == '\r'
		}
		r.tooLong = r.tooLong || len(r.body)+len(data) > maxLineSize
		if r.tooLong {
			r.body = nil
		} else {
			r.body = append(r.body, data...)
		}
		if end >= 0 {
			_, _ = in.from.Discard(end + 1)
			return r, nil
		}
		_, _ = in.from.Discard(len(data))
	}
}
