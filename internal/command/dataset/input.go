package dataset

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
)

// Format says how the input is divided into records.
type Format string

// The formats that a user can choose.
const (
	FormatLines Format = "lines"
	FormatCSV   Format = "csv"
	FormatJSON  Format = "json"
)

const (
	// formatRows is that of a run that an earlier version has begun with a table. It sends each row as text, also the header.
	formatRows Format = "rows"
	// formatRawLines is that of a journal of version 1, which did not unpack gzip.
	formatRawLines Format = "raw lines"
)

// flagValue returns the format that a user may name to go on with f.
func (f Format) flagValue() Format {
	if f == formatRawLines || f == formatRows {
		return FormatLines
	}
	return f
}

const (
	// maxLineSize is the most that WEIR_ASYNC_MAX_BODY allows. Of a longer record, nothing is kept in memory.
	maxLineSize    = 32 << 20
	readBufferSize = 64 << 10
	byteOrderMark  = "\ufeff"
)

// record is the body of one call.
type record struct {
	// line counts from 1: the lines as an editor does, the rows as a spreadsheet does, or the values of a JSON file.
	line    int
	body    []byte
	tooLong bool
	// isValue is true if the format makes each body JSON.
	isValue bool
}

// checksum is never 0.
func (r record) checksum() uint32 { return max(1, crc32.ChecksumIEEE(r.body)) }

func (r record) isBlank() bool {
	return !r.tooLong && len(bytes.Trim(r.body, " \t\x1a")) == 0 // DOS ends a file with 0x1a
}

func (r record) isJSON() bool {
	text := bytes.TrimLeft(r.body, " \t")
	return r.isValue || len(text) > 0 && (text[0] == '{' || text[0] == '[') && json.Valid(text)
}

// recordReader reads the records of one format.
type recordReader interface {
	// next returns io.EOF after the last record.
	next() (record, error)
}

// noteFunc tells the user something, but only once for each format string.
type noteFunc func(format string, args ...any)

// inputOptions is what the user or an earlier reading has said about the input.
type inputOptions struct {
	Dialect
	// columns and headerLine are those of Config.
	columns    []string
	headerLine int
	// layout is nil until a reader has found it.
	layout *tableLayout
	// olderVersion is that of a run's journal if it is below firstVersionWithDialect, and otherwise 0.
	olderVersion int
	// queued has the checksums of the first records that the run has queued, by their numbers.
	queued map[int]uint32
}

// Dialect is what the user says about how the input is written. Each field may be zero. The journal stores it.
type Dialect struct {
	// Encoding is a name that CheckEncoding accepts.
	Encoding string `json:"encoding,omitempty"`
	// Separator needs FormatCSV.
	Separator byte   `json:"separator,omitempty"`
	Quotes    Quotes `json:"quotes,omitempty"`
}

func newRecordReader(from io.Reader, format Format, o *inputOptions, note noteFunc) (recordReader, error) {
	text, err := openText(from, format, o)
	if err != nil {
		return nil, err
	}
	switch format {
	case FormatJSON:
		return newJSONReader(text, o.converter(note)), nil
	case FormatCSV:
		return newCSVReader(&lineReader{from: text}, o, note)
	case formatRows:
		sample, err := readTableSample(&lineReader{from: text}, o)
		separator, _ := sample.findSeparator(sample.possibleSeparators(separators)) // a wrong one does no harm unless a quote follows it
		rows := sample.allRows(separator)
		rows.checksQuotes = o.checksQuotes()
		return rows, err
	}
	return &lineReader{from: text}, nil
}

// openText unpacks and decodes the input.
func openText(from io.Reader, format Format, o *inputOptions) (text *bufio.Reader, err error) {
	raw := bufio.NewReaderSize(from, readBufferSize)
	if format != formatRawLines {
		raw, err = unpack(raw)
	}
	switch {
	case err != nil:
		return nil, err
	case o.hasVersion4Text():
		return decodeVersion4(raw), nil
	}
	return decode(raw, o.Encoding)
}

// unpack returns raw itself unless it is packed with gzip.
func unpack(raw *bufio.Reader) (*bufio.Reader, error) {
	start, err := raw.Peek(2)
	if err != nil && err != io.EOF {
		return nil, err
	}
	if string(start) != "\x1f\x8b" {
		return raw, nil
	}
	unpacked, err := gzip.NewReader(raw)
	if err != nil {
		return nil, damagedGzipError(err)
	}
	return bufio.NewReaderSize(gzipReader{unpacked}, readBufferSize), nil
}

// gzipReader explains the errors of package gzip.
type gzipReader struct{ from io.Reader }

func (g gzipReader) Read(p []byte) (int, error) {
	n, err := g.from.Read(p)
	if err != nil && err != io.EOF {
		err = damagedGzipError(err)
	}
	return n, err
}

func damagedGzipError(err error) error {
	return fmt.Errorf("the gzip file is incomplete or damaged (%s): get it again", err.Error())
}

// eachRecord passes all records to do. FormatCSV sets the layout of o if it has none for this input.
func eachRecord(from io.Reader, format Format, o *inputOptions, note noteFunc, do func(record) error) error {
	in, err := newRecordReader(from, format, o, note)
	for err == nil {
		var rec record
		rec, err = in.next()
		if err == nil {
			err = do(rec)
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}
