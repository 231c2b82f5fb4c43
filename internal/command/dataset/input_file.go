package dataset

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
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

// format returns the chosen one, or without one that of the file. It names a known binary file, unless lines were chosen.
func (f *inputFile) format(chosen Format, o *inputOptions) (Format, error) {
	if chosen == FormatLines {
		return chosen, nil
	}
	if err := f.refuseBinary(); err != nil {
		return "", err
	}
	text, err := openText(f.reader(), chosen, o)
	if err != nil {
		return "", err
	}
	head, _ := io.ReadAll(io.LimitReader(text, sampleBytes)) // the check of the file reports errors, with their lines
	switch {
	case chosen == FormatCSV && beginsWithMultilineJSON(head):
		return "", fmt.Errorf("%s is a JSON document, not a table: use --format json", f.file.Name())
	case chosen != "":
		return chosen, nil
	case beginsWithMultilineJSON(head), f.extension == ".json" && isJSONDocument(withNextLine(head, text)):
		return FormatJSON, nil
	case f.extension == ".csv", f.extension == ".tsv":
		return FormatCSV, nil
	}
	return FormatLines, nil
}

// withNextLine adds the end of head's last line, without its middle, and the start of the next one.
func withNextLine(head []byte, rest *bufio.Reader) []byte {
	end, err := rest.ReadSlice('\n')
	for err == bufio.ErrBufferFull {
		copy(head[len(head)-2:], end[len(end)-2:])
		end, err = rest.ReadSlice('\n')
	}
	head = append(head, end...)
	next, _ := rest.Peek(readBufferSize) // it may be shorter
	return append(head, next...)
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
	case lines[0][0] == '{' && lines[1][0] == '{' && json.Valid(lines[1]),
		lines[0][0] == lines[1][0] && len(bytes.TrimRight(lines[0], "]} \t")) < len(bytes.TrimRight(lines[0], " \t")): // as with NaN
		return false
	}
	return !json.Valid(lines[0]) || bytes.HasPrefix(lines[1], []byte("```"))
}

// beginsWithMultilineJSON reports whether a file begins with an array or object that has several lines, and no error within head.
func beginsWithMultilineJSON(head []byte) bool {
	text := bytes.TrimSpace(bytes.TrimPrefix(head, []byte(byteOrderMark)))
	value, err := firstJSONValue(text)
	if err == io.ErrUnexpectedEOF && len(head) == sampleBytes {
		value = text
	}
	if !beginsWithBracket(value) || !bytes.ContainsAny(value, "\r\n") {
		return false
	}
	for rest := json.NewDecoder(bytes.NewReader(text[len(value):])); err == nil; { // a log may begin with its settings
		err = rest.Decode(new(json.RawMessage))
	}
	return err == io.EOF || err == io.ErrUnexpectedEOF
}

// opensJSON reports whether a line begins an array or object, and does not end it.
func opensJSON(line []byte) bool {
	line = bytes.TrimSpace(line)
	if !beginsWithBracket(line) || json.Valid(line) {
		return false
	}
	_, err := firstJSONValue(line)
	return err == io.ErrUnexpectedEOF || bytes.ContainsAny(line[len(line)-1:], ",[{")
}

func beginsWithBracket(text []byte) bool { return len(text) > 0 && (text[0] == '[' || text[0] == '{') }

func firstJSONValue(text []byte) (value json.RawMessage, err error) {
	err = json.NewDecoder(bytes.NewReader(text)).Decode(&value)
	return value, err
}

// binaryKinds has the first bytes of files that people take for datasets.
var binaryKinds = map[string]string{
	"PK\x03\x04":       "a workbook or a ZIP archive: save the sheet as CSV, or unpack the archive",
	"\xd0\xcf\x11\xe0": "a workbook or another Office file: save the sheet as CSV",
	"PAR1\x15":         "a Parquet file: export it as JSON lines or CSV",
	"%PDF-":            "a PDF file: to process it as a whole, send its path or URL as a line",
	"\x28\xb5\x2f\xfd": "packed with zstd: pipe it in with zstdcat",
	"\xfd7zXZ":         "packed with xz: pipe it in with xzcat",
	"BZh91AY&SY":       "packed with bzip2: pipe it in with bzcat",
}

// tarMagicOffset is where a tar archive has the word ustar.
const tarMagicOffset = 257

// refuseBinary says what a file of a known kind is, and what to do. Decoding refuses the others.
func (f *inputFile) refuseBinary() error {
	raw, err := unpack(bufio.NewReader(f.reader()))
	if err != nil {
		return err
	}
	head, _ := raw.Peek(2 * tarMagicOffset) // it may be shorter
	for start, advice := range binaryKinds {
		if bytes.HasPrefix(head, []byte(start)) {
			return fmt.Errorf("%s is %s", f.file.Name(), advice)
		}
	}
	if bytes.Index(head, []byte("\x00ustar")) == tarMagicOffset-1 {
		return fmt.Errorf("%s is a tar archive: unpack it, or pipe one of its files in with tar -xOf ARCHIVE FILE", f.file.Name())
	}
	return nil
}

// noteDoubts warns of a line that is probably not what the function expects.
func noteDoubts(r record, extension string, note noteFunc) {
	if r.isValue || r.tooLong {
		return
	}
	if (extension == ".jsonl" || extension == ".ndjson" || extension == ".json" || string(r.body) == "[" || string(r.body) == "{" ||
		r.line <= sampleLines && opensJSON(r.body)) && !json.Valid(r.body) {
		note("line %d is not JSON; such lines are sent as text. If a value has several lines, use --format json", r.line)
	}
}
