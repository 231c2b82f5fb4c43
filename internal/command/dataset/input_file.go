package dataset

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"
)

// inputFile is an input that can be read more than once, and therefore be checked before the first call.
type inputFile struct {
	file        *os.File
	start, size int64
	// extension is in lower case, and without .gz.
	extension string
}

// asInputFile returns nil for a pipe.
func asInputFile(input io.Reader) (*inputFile, error) {
	f, ok := input.(*os.File)
	if !ok {
		return nil, nil
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		return nil, fmt.Errorf(`%s is a folder: send the paths of its files, as in find "$PWD/FOLDER" -type f | sort | weir calls submit NAME`, f.Name())
	}
	if err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	start, err := f.Seek(0, io.SeekCurrent)
	return &inputFile{f, start, info.Size(), filepath.Ext(strings.TrimSuffix(strings.ToLower(f.Name()), ".gz"))}, err
}

func (f *inputFile) reader() io.Reader { return io.NewSectionReader(f.file, f.start, f.size) }

// format returns the chosen one, or without one that of the file. It refuses a binary file, unless lines were chosen.
func (f *inputFile) format(chosen Format) (Format, error) {
	if chosen == FormatLines || chosen == formatRawLines {
		return chosen, nil
	}
	text, err := openText(f.reader(), true)
	if err != nil {
		return "", err
	}
	head, err := io.ReadAll(io.LimitReader(text, sampleBytes))
	switch advice := binaryAdvice(head); {
	case err != nil:
		return "", err
	case advice != "":
		return "", fmt.Errorf("%s is %s", f.file.Name(), advice)
	case chosen != "":
		return chosen, nil
	case f.extension == ".json" && isJSONDocument(head):
		return FormatJSON, nil
	case f.isTable() && !f.hasQuotesAsText():
		return formatRows, nil
	}
	return FormatLines, nil
}

func (f *inputFile) isTable() bool { return f.extension == ".csv" || f.extension == ".tsv" }

// hasQuotesAsText reports whether the file is no valid CSV, but each line has the same number of cells if quotes mean nothing.
func (f *inputFile) hasQuotesAsText() bool {
	if !errors.Is(eachRecord(f.reader(), formatRows, nil, func(record) error { return nil }), errOpenQuote) {
		return false
	}
	for _, separator := range []string{"\t", ",", ";"} {
		count := 0
		if eachRecord(f.reader(), FormatLines, nil, func(r record) error {
			before := count
			count = bytes.Count(r.body, []byte(separator))
			if count == 0 || before != 0 && count != before {
				return errOpenQuote
			}
			return nil
		}) == nil {
			return true
		}
	}
	return false
}

// isJSONDocument tells an array or indented objects from JSON lines, of which the first may be damaged.
func isJSONDocument(head []byte) bool {
	head = bytes.TrimSpace(bytes.TrimPrefix(head, []byte(byteOrderMark)))
	lines := bytes.FieldsFunc(head, func(c rune) bool { return c == '\r' || c == '\n' })
	for len(lines) > 0 && lines[0][0] != '[' && lines[0][0] != '{' { // such as a comment, which then gives an error
		lines = lines[1:]
	}
	switch {
	case len(lines) == 0:
		return false
	case len(lines) == 1:
		return lines[0][0] == '['
	case lines[0][0] == '{' && lines[1][0] == '{' && json.Valid(lines[1]):
		return false
	}
	return !json.Valid(lines[0]) || bytes.HasPrefix(lines[1], []byte("```"))
}

const sendPathAdvice = "to process it as a whole, send its path or URL as a line"

// binaryKinds has the first bytes of files that people take for datasets.
var binaryKinds = map[string]string{
	"PK\x03\x04":       "a workbook or a ZIP archive: save the sheet as CSV and use --format csv, or unpack the archive",
	"\xd0\xcf\x11\xe0": "a workbook or another Office file: save the sheet as CSV, and use --format csv",
	"PAR1\x15":         "a Parquet file: export it as JSON lines or CSV",
	"%PDF-":            "a PDF file: " + sendPathAdvice,
	"\x28\xb5\x2f\xfd": "packed with zstd: pipe it in with zstdcat",
	"\xfd7zXZ":         "packed with xz: pipe it in with xzcat",
	"BZh91AY&SY":       "packed with bzip2: pipe it in with bzcat",
}

// binaryAdvice says what a file is and what to do, or "" for text.
func binaryAdvice(head []byte) string {
	for start, advice := range binaryKinds {
		if bytes.HasPrefix(head, []byte(start)) {
			return advice
		}
	}
	// A tenth of random bytes are control characters. Text may have them too, as separators, but is then UTF-8 without NUL.
	controls := 0
	for _, c := range head {
		if c < '\a' || c > '\r' && c < ' ' && c != 0x1a && c != 0x1b {
			controls++
		}
	}
	if 50*controls > len(head) && (bytes.IndexByte(head, 0) >= 0 || len(head)-len(bytes.ToValidUTF8(head, nil)) >= utf8.UTFMax) {
		return "a binary file: " + sendPathAdvice + "; if it does have lines, add --format lines"
	}
	return ""
}

// noteDoubts warns of a line that is probably not what the function expects.
func (f *inputFile) noteDoubts(r record, note noteFunc) {
	if r.isValue || r.tooLong {
		return
	}
	if !utf8.Valid(r.body) {
		note("line %d is not UTF-8; such lines are sent as they are, so convert the file if the function expects UTF-8", r.line)
	}
	if (f.extension == ".jsonl" || f.extension == ".ndjson" || f.extension == ".json") && !json.Valid(r.body) {
		note("line %d is not JSON; such lines are sent as text. If a value has several lines, use --format json", r.line)
	}
}
