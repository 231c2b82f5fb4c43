package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
)

// jsonReader reads a sequence of JSON values, and of an array its elements.
type jsonReader struct {
	source  *jsonSource
	decoder *jsontext.Decoder
	older   *version4Converter
	inArray bool
	count   int
}

// jsonSource counts the line breaks that the decoder has got, and limits what it may buffer.
type jsonSource struct {
	from         io.Reader
	breaks, left int
}

// jsonReadSize keeps what the decoder has read ahead short, because its line breaks are counted for each value.
const jsonReadSize = 1 << 10

// betweenValues are the characters that can precede an element of an array.
const betweenValues = ", \t\r\n"

var errValueTooLong = fmt.Errorf("it has more than %d bytes; if the records lie inside it, pipe them in with jq -c '.NAME[]'", maxLineSize)

func (s *jsonSource) Read(p []byte) (int, error) {
	if s.left <= 0 {
		return 0, errValueTooLong
	}
	n, err := s.from.Read(p[:min(len(p), jsonReadSize)])
	s.breaks, s.left = s.breaks+bytes.Count(p[:n], []byte("\n")), s.left-n
	return n, err
}

func newJSONReader(from *bufio.Reader, older *version4Converter) *jsonReader {
	if start, _ := from.Peek(len(byteOrderMark)); string(start) == byteOrderMark { // next reports an error
		_, _ = from.Discard(len(start))
	}
	source := &jsonSource{from: from}
	decoder := jsontext.NewDecoder(source, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	return &jsonReader{source: source, decoder: decoder, older: older}
}

func (in *jsonReader) next() (record, error) {
	in.source.left = maxLineSize
	var value jsontext.Value
	err := in.skipBrackets()
	if err == nil {
		value, err = in.decoder.ReadValue()
	}
	notText := encodingError(err, in.source.breaks+1)
	_, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
	err = cmp.Or(errors.Unwrap(err), err) // without the decoder's prefix and offset
	switch {
	case err == io.EOF && !in.inArray:
		return record{}, err
	case err == io.EOF, err == io.ErrUnexpectedEOF:
		return record{}, fmt.Errorf("the JSON is incomplete: it ends in line %d, within a value or an array", in.source.breaks+1)
	case notText != nil:
		return record{}, notText
	case isSyntax:
		return record{}, fmt.Errorf("the value that begins in line %d is not valid JSON (%w): correct it, or send each line as it is with --format lines", in.line(betweenValues), err)
	case err != nil:
		return record{}, fmt.Errorf("the value that begins in line %d: %w", in.line(betweenValues), err)
	}
	var compact bytes.Buffer
	_ = json.Compact(&compact, value) // it is valid
	in.count++
	body, err := in.older.convert(compact.Bytes(), in.line(""))
	return record{line: in.count, body: body, isValue: true}, err
}

// skipBrackets enters and leaves the outermost arrays, until a record is next.
func (in *jsonReader) skipBrackets() error {
	for {
		bracket := jsontext.Kind('[')
		if in.inArray {
			bracket = ']'
		}
		if in.decoder.PeekKind() != bracket {
			return nil
		}
		if _, err := in.decoder.ReadToken(); err != nil {
			return err
		}
		in.inArray = !in.inArray
	}
}

// line returns that of the decoder's next character which is not in skip.
func (in *jsonReader) line(skip string) int {
	ahead := in.decoder.UnreadBuffer()
	return 1 + in.source.breaks - bytes.Count(bytes.TrimLeft(ahead, skip), []byte("\n"))
}
