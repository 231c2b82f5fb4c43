package dataset

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
)

func TestEncodingIsNeverGuessed(t *testing.T) {
	const moscow = "\xcc\xee\xf1\xea\xe2\xe0"
	for _, format := range []Format{"", FormatLines, FormatCSV, FormatJSON} {
		checkFile(t, "a.csv", "\"a\"\n\""+moscow+"\"\n", format, "!line 2 is not UTF-8 text: save the file as UTF-8, or name its encoding, such as --encoding")
		checkFile(t, "a", "1\x00\n\x002\x00", format, "!line 1 has a NUL byte")
	}
	checkFile(t, "a.json", "[\n{\n\"a\":\n\""+moscow+"\"}]", "", "!line 4 is not UTF-8")
	checkFile(t, "a", strings.Repeat("ä\n", sampleBytes)+"\xc3", "", fmt.Sprint("!line ", sampleBytes+1, " is not UTF-8"))
}

func TestRunKeepsItsChosenEncoding(t *testing.T) {
	for _, c := range []struct{ encoding, input, want string }{
		{"cp1251", "a\n\xd2\xf3\xeb\xe0", "Тула"},
		{"Windows-1252", "a\n\x80", "€"},
		{"latin-1", "a\n\xfc", "ü"},
		{"cp850", "a\n\x81", "ü"},
		{"shift_jis", "a\n\x83\x7c", "ポ"},
		{"utf-16le", "a\x00\n\x00\xfc\x00", "ü"},
		{"cp1251", "\ufeffa\nü", "ü"},
		{"utf8", "a\n\ufffd", "\ufffd"},
	} {
		results := filepath.Join(t.TempDir(), "out")
		for _, encoding := range []string{c.encoding, ""} {
			if got, messages := readInRun(Config{Dialect: Dialect{Encoding: encoding}, ResultsFile: results}, c.input); got != `2:{"a":"`+c.want+`"}` {
				t.Errorf("%s, then %q: got %s and %q, want %s", c.encoding, encoding, got, messages, c.want)
			}
		}
	}
	for encoding, want := range map[string]string{"utf-8": "line 2 is not UTF-8", "cp1252": "line 2 has bytes that are no character", "klingon": "expected a name"} {
		if _, messages := readInRun(Config{Dialect: Dialect{Encoding: encoding}}, "a\n\x81"); !strings.Contains(fmt.Sprint(messages), want) {
			t.Errorf("%s: got %q, want %s", encoding, messages, want)
		}
	}
}

func TestShortFirstRecordOfAPipeIsNotDelayed(t *testing.T) {
	from, to := io.Pipe()
	go io.WriteString(to, "1\n")
	err := eachRecord(from, FormatLines, &inputOptions{}, nil, func(r record) error {
		if string(r.body) != "1" {
			t.Errorf("got %q", r.body)
		}
		return to.Close()
	})
	if err != nil {
		t.Error(err)
	}
}
