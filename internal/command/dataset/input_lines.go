package dataset

import (
	"bufio"
	"bytes"
	"hash/crc32"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxLineSize is more than any store accepts. Of a longer line, nothing is kept in memory.
const maxLineSize = 64 << 20

// record is a line of the input that is not blank.
type record struct {
	line    int // from 1; blank lines count, as in an editor
	body    []byte
	tooLong bool
}

// checksum is never 0.
func (r record) checksum() uint32 { return max(1, crc32.ChecksumIEEE(r.body)) }

// recordReader reads records. Lines end with LF, CRLF or CR. UTF-16 becomes UTF-8, and all other bytes stay as they are.
type recordReader struct {
	from    *bufio.Reader
	line    int
	afterCR bool
}

func newRecordReader(from io.Reader) *recordReader {
	raw := bufio.NewReaderSize(from, 64<<10)
	order := unicode.LittleEndian
	switch start, _ := raw.Peek(2); { // next reports an error
	case len(start) < 2:
		return &recordReader{from: raw}
	case start[0] == 0xff && start[1] == 0xfe, start[0] != 0 && start[1] == 0:
	case start[0] == 0xfe && start[1] == 0xff, start[0] == 0 && start[1] != 0:
		order = unicode.BigEndian
	default:
		return &recordReader{from: raw}
	}
	return &recordReader{from: bufio.NewReaderSize(transform.NewReader(raw, unicode.UTF16(order, unicode.UseBOM).NewDecoder()), 64<<10)}
}

// next returns io.EOF after the last record.
func (in *recordReader) next() (record, error) {
	for {
		r, err := in.readLine()
		r.body = bytes.TrimPrefix(r.body, []byte("\ufeff")) // in any line, because files get joined
		if err != nil && err != io.EOF {
			return record{}, err
		}
		if r.tooLong || len(bytes.Trim(r.body, " \t\x1a")) > 0 { // DOS ends a file with 0x1a
			return r, nil
		}
		if err != nil {
			return record{}, err
		}
	}
}

// readLine returns a line as soon as its end has arrived, because a pipe may pause after it.
func (in *recordReader) readLine() (r record, err error) {
	in.line++
	r.line = in.line
	for {
		if _, err := in.from.Peek(1); err != nil {
			return r, err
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
