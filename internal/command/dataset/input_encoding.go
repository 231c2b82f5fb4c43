package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var (
	errNotUTF8     = errors.New("is not UTF-8 text: save the file as UTF-8, or name its encoding, such as --encoding windows-1252 for Excel in Western Europe and America")
	errNUL         = errors.New("has a NUL byte, so the input is binary, or not UTF-8: unpack an archive, send the path of another binary file as a line, or name the encoding, such as --encoding utf-16le")
	errNoCharacter = errors.New("has bytes that are no character in the chosen encoding: name the right one with --encoding")
)

// encodingAliases has names from Python and Windows that neither the web standard nor IANA lists.
var encodingAliases = map[string]string{
	"latin-1": "latin1", "utf-8-sig": "utf-8", "utf-16-le": "utf-16le", "utf-16-be": "utf-16be", "macroman": "macintosh",
	"cp932": "shift_jis", "cp936": "gbk", "cp949": "euc-kr", "cp950": "big5",
}

// CheckEncoding returns an error unless name is valid for Config.Encoding.
func CheckEncoding(name string) error {
	_, err := findEncoding(name)
	return err
}

func findEncoding(name string) (encoding.Encoding, error) {
	name = cmp.Or(encodingAliases[strings.ToLower(name)], name)
	if found, err := htmlindex.Get(name); err == nil {
		return found, nil
	}
	if found, _ := ianaindex.IANA.Encoding(name); found != nil { // it adds the code pages of DOS
		return found, nil
	}
	return nil, errors.New("expected a name such as windows-1252, windows-1251, latin1, shift_jis, gbk or utf-16le")
}

// decode returns raw as UTF-8. A byte order mark takes precedence over name, which is empty for UTF-8.
// The reader delivers all text before an invalid byte, and then fails, so that its user knows the line.
func decode(raw *bufio.Reader, name string) (*bufio.Reader, error) {
	chosen, err := findEncoding(cmp.Or(name, "utf-8"))
	if err != nil {
		return nil, err
	}
	var decoder transform.Transformer = chosen.NewDecoder()
	if chosen == unicode.UTF8 { // its decoder would hide invalid bytes
		decoder = transform.Nop
	}
	// BOMOverride waits for three bytes, but a pipe may pause after a first record of two.
	if start, _ := raw.Peek(2); !bytes.ContainsAny(start, "\r\n") {
		decoder = unicode.BOMOverride(decoder)
	}
	validator := textValidator{refusesReplacement: chosen != unicode.UTF8}
	return bufio.NewReaderSize(transform.NewReader(transform.NewReader(raw, decoder), validator), readBufferSize), nil
}

// textValidator passes UTF-8 without NUL.
type textValidator struct {
	transform.NopResetter
	// refusesReplacement is for a decoder that writes U+FFFD for what it cannot read.
	refusesReplacement bool
}

func (v textValidator) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	n, _, err := encoding.UTF8Validator.Transform(dst, src, atEOF)
	if err == encoding.ErrInvalidUTF8 {
		err = errNotUTF8
	}
	if i := bytes.IndexByte(src[:n], 0); i >= 0 {
		n, err = i, errNUL
	}
	if i := bytes.Index(src[:n], []byte("\ufffd")); i >= 0 && v.refusesReplacement {
		n, err = i, errNoCharacter
	}
	return n, n, err
}

// encodingError returns the error of a reader of decode that err wraps, with its line. It returns nil for other errors.
func encodingError(err error, line int) error {
	for _, cause := range []error{errNotUTF8, errNUL, errNoCharacter} {
		if errors.Is(err, cause) {
			return fmt.Errorf("line %d %w", line, cause)
		}
	}
	return nil
}
