package dataset

import (
	"bufio"
	"bytes"
	"fmt"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Journals of versions 1 to 4 name no encoding. This file defines the text of their records, so its results must not change.

// decodeVersion4 turns UTF-16 into UTF-8, also without a byte order mark. All other bytes stay as they are.
func decodeVersion4(raw *bufio.Reader) *bufio.Reader {
	order := unicode.LittleEndian
	switch start, _ := raw.Peek(2); {
	case len(start) < 2:
		return raw
	case string(start) == "\xff\xfe", start[0] != 0 && start[1] == 0:
	case string(start) == "\xfe\xff", start[0] == 0 && start[1] != 0:
		order = unicode.BigEndian
	default:
		return raw
	}
	return bufio.NewReaderSize(transform.NewReader(raw, unicode.UTF16(order, unicode.UseBOM).NewDecoder()), readBufferSize)
}

// version4Converter is for the formats whose records are JSON. It takes text that is not UTF-8 for Windows-1252.
type version4Converter struct {
	note noteFunc
	// These are the last lines with special characters in each encoding, or 0.
	utf8Line, windowsLine int
}

// converter returns nil unless the run needs one.
func (o *inputOptions) converter(note noteFunc) *version4Converter {
	if !o.hasVersion4Text() {
		return nil
	}
	return &version4Converter{note: note}
}

func (o *inputOptions) hasVersion4Text() bool { return o.olderVersion > 0 && o.Encoding == "" }

// convert returns text itself if c is nil.
func (c *version4Converter) convert(text []byte, line int) ([]byte, error) {
	switch {
	case c == nil:
		return text, nil
	case !utf8.Valid(text):
		c.windowsLine = line
		text, _ = charmap.Windows1252.NewDecoder().Bytes(text) // it replaces what it does not know
		if bytes.ContainsRune(text, utf8.RuneError) {
			return nil, fmt.Errorf("line %d is neither UTF-8 nor Windows-1252: save the file as UTF-8", line)
		}
		c.note("line %d is not UTF-8, and this run reads it as Windows-1252; for another encoding, begin again with --encoding and another file for --results", line)
	case utf8.RuneCount(text) < len(text):
		c.utf8Line = line
	}
	if c.utf8Line > 0 && c.windowsLine > 0 {
		return nil, fmt.Errorf("line %d is UTF-8, but line %d is not: save the whole file as UTF-8", c.utf8Line, c.windowsLine)
	}
	return text, nil
}
