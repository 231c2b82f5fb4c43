package dataset

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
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
	// formatRows is a CSV file whose rows are sent as text.
	formatRows Format = "rows"
	// formatRawLines is that of a journal of version 1, which did not unpack gzip.
	formatRawLines Format = "raw lines"
	// formatVotedCSV is FormatCSV in a journal of version 2, where the majority of the rows decides on the separator and the header.
	formatVotedCSV Format = "voted csv"
	// formatVersion3CSV is FormatCSV in a journal of version 3, which has no layout. guessHeader alone finds it again.
	formatVersion3CSV Format = "version 3 csv"
)

// flagValue returns the format that the user has chosen to get f.
func (f Format) flagValue() Format {
	switch f {
	case formatRawLines:
		return FormatLines
	case formatVotedCSV, formatVersion3CSV:
		return FormatCSV
	}
	return f
}

const (
	// maxLineSize is more than any store accepts. Of a longer record, nothing is kept in memory.
	maxLineSize    = 64 << 20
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

func newRecordReader(from io.Reader, format Format, table *tableOptions, note noteFunc) (recordReader, error) {
	text, err := openText(from, format != formatRawLines)
	if err != nil {
		return nil, err
	}
	switch format {
	case FormatJSON:
		return newJSONReader(text, note), nil
	case FormatCSV, formatVotedCSV, formatVersion3CSV:
		return newCSVReader(&lineReader{from: text}, format, table, note)
	case formatRows:
		sample, err := readTableSample(&lineReader{from: text})
		separator, _ := sample.voteOnSeparator() // a wrong one does no harm unless a quote follows it
		return sample.allRows(separator), err
	}
	return &lineReader{from: text}, nil
}

// openText unpacks gzip, and turns UTF-16 into UTF-8. All other bytes stay as they are.
func openText(from io.Reader, unpack bool) (*bufio.Reader, error) {
	raw := bufio.NewReaderSize(from, readBufferSize)
	order := unicode.LittleEndian
	switch start, err := raw.Peek(2); {
	case err == io.EOF:
		return raw, nil
	case err != nil:
		return nil, err
	case unpack && string(start) == "\x1f\x8b":
		unpacked, err := gzip.NewReader(raw)
		if err != nil {
			return nil, damagedGzipError(err)
		}
		return openText(gzipReader{unpacked}, false)
	case start[0] == 0xff && start[1] == 0xfe, start[0] != 0 && start[1] == 0:
	case start[0] == 0xfe && start[1] == 0xff, start[0] == 0 && start[1] != 0:
		order = unicode.BigEndian
	default:
		return raw, nil
	}
	return bufio.NewReaderSize(transform.NewReader(raw, unicode.UTF16(order, unicode.UseBOM).NewDecoder()), readBufferSize), nil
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

// utf8Converter is for the formats whose records are JSON. It takes text that is not UTF-8 for Windows-1252.
type utf8Converter struct {
	note noteFunc
	// These are the last lines with special characters in each encoding, or 0.
	utf8Line, windowsLine int
}

func (c *utf8Converter) convert(text []byte, line int) ([]byte, error) {
	switch {
	case !utf8.Valid(text):
		c.windowsLine = line
		text, _ = charmap.Windows1252.NewDecoder().Bytes(text) // it replaces what it does not know
		if bytes.ContainsRune(text, utf8.RuneError) {
			return nil, fmt.Errorf("line %d is neither UTF-8 nor Windows-1252: save the file as UTF-8", line)
		}
		c.note("line %d is not UTF-8, so the file is read as Windows-1252; if it has another encoding, save it as UTF-8", line)
	case utf8.RuneCount(text) < len(text):
		c.utf8Line = line
	}
	if c.utf8Line > 0 && c.windowsLine > 0 {
		return nil, fmt.Errorf("line %d is UTF-8, but line %d is not: save the whole file as UTF-8", c.utf8Line, c.windowsLine)
	}
	return text, nil
}

// eachRecord passes all records to do. Only the CSV formats need table, and set its layout if it has none for this input.
func eachRecord(from io.Reader, format Format, table *tableOptions, note noteFunc, do func(record) error) error {
	in, err := newRecordReader(from, format, table, note)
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
