package dataset

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

func readAs(from io.Reader, format Format) (all []string, err error) {
	err = eachRecord(from, format, &inputOptions{}, func(string, ...any) {}, func(r record) error {
		all = append(all, fmt.Sprint(r.line, ":", string(r.body)))
		return nil
	})
	return all, err
}

func readAll(t *testing.T, from io.Reader) []string {
	all, err := readAs(from, formatRawLines)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestInputAsPeopleSaveIt(t *testing.T) {
	const clean = "a b \n\n \t\n\"ä😀\"\n"
	files := map[string]string{
		"clean": clean, "no final newline": strings.TrimSuffix(clean, "\n"), "BOM": "\ufeff" + clean, "DOS": clean + "\x1a",
		"CRLF": strings.ReplaceAll(clean, "\n", "\r\n"), "CR": strings.ReplaceAll(clean, "\n", "\r"), "joined": strings.Replace(clean, `"`, "\ufeff\"", 1),
	}
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		files[fmt.Sprint("UTF-16 ", order)], _ = unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(files["CRLF"])
	}
	for name, text := range files {
		for _, from := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			if got := strings.Join(readAll(t, from), "|"); got != `1:a b |4:"ä😀"` {
				t.Errorf("%s: got %q", name, got)
			}
		}
	}
}

func FuzzInput(f *testing.F) {
	f.Add("a\r\n\rb\n\xff")
	f.Add("\xff\xfea\x00\n\x00")
	f.Fuzz(func(t *testing.T, text string) {
		whole, wholeErr := readAs(strings.NewReader(text), formatRawLines)
		bytewise, bytewiseErr := readAs(iotest.OneByteReader(strings.NewReader(text)), formatRawLines)
		if got := fmt.Sprint(whole, wholeErr); got != fmt.Sprint(bytewise, bytewiseErr) || strings.ContainsAny(got, "\r\n\x00") || !utf8.ValidString(got) {
			t.Errorf("got %q, and byte by byte %q", whole, bytewise)
		}
	})
}

// A killed run has left half a line in both files.
func TestFilesOfVersion1Open(t *testing.T) {
	fixture, err := os.ReadFile("testdata/version1.journal")
	if err != nil {
		t.Fatal(err)
	}
	const result = `{"line":1,"id":"pnbiqibqacsx5ero72o6fzmimq-1","state":"dead"}` + "\n"
	r := &Run{Config: Config{Function: "wc.default", Path: "/path", ResultsFile: filepath.Join(t.TempDir(), "out")}}
	for name, text := range map[string]string{r.ResultsFile: result + `{"line":3,`, r.ResultsFile + JournalSuffix: string(fixture) + "r 9"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.openFiles(); err != nil {
		t.Fatal(err)
	}
	defer r.close()
	if text, _ := os.ReadFile(r.ResultsFile); string(text) != result || r.journal.position != 12 || r.callIDPrefix() != "abcdefghijklmnop-" || r.ledger.failed != 1 || r.journal.format != formatRawLines {
		t.Errorf("results %q, journal %+v, %d failed", text, r.journal, r.ledger.failed)
	}
	for i, body := range []string{"b", "new", "a"} {
		rec := record{line: i + 1, body: []byte(body)}
		if isNew, err := r.recordInput(&inputCheck{ledger: &r.ledger, last: i}, rec); err != nil || isNew != (body == "new") {
			t.Errorf("line %d: new: %v, %v", rec.line, isNew, err)
		}
	}
}

// The run was killed during --retry-failed: the journal has given up the call of line 3, and the file still has its result.
func TestFilesOfVersion2Open(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	r := &Run{Config: Config{Function: "wc.default", ResultsFile: filepath.Join(dir, "version2")}}
	defer r.close()
	if err := cmp.Or(r.openFiles(), r.chooseFormat(nil), r.dropStaleResults()); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(r.ResultsFile)
	if strings.Count(string(text), "\n") != 1 || !r.ledger.at(2).done || *r.ledger.at(3) != (lineState{round: 1}) || r.Format != FormatCSV || !r.WithInput {
		t.Errorf("results %q, line 3 %+v, %+v", text, r.ledger.at(3), r.Config)
	}
	if c, err := r.journal.input(4); string(c.Input) != `{"n":"c"}` || !r.ledger.awaits(4, "pnbiqibqacsx5ero72o6fzmimq-3") {
		t.Errorf("line 4: got the input %s, %v, and %+v", c.Input, err, r.ledger.at(4))
	}
}
