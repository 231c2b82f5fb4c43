package dataset

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// queued returns the line of a journal that says that a record has become a call.
func queued(line int, body string) string {
	return fmt.Sprintf("a %d %x id-%[1]d\n", line, record{body: []byte(body)}.checksum())
}

func TestBegunRunKeepsItsRecords(t *testing.T) {
	const version2 = `{"version":2,"request":"f.default"}` + "\nr 7\n"
	version3, err := os.ReadFile("testdata/version3.journal")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		journal     string
		columns     []string
		input, want string
	}{
		{version2 + "f csv\n" + queued(2, `{"q":"x"}`), nil, "q\nx;\ny;", `2:{"q":"x"} 3:{"q":"y"}`},
		{version2 + "f csv\n" + queued(4, `{"c":"1","d":"2","e":"3"}`), nil, "a,b,\n\nc,d,e\n1,2,3", `4:{"c":"1","d":"2","e":"3"}`},
		{version2, nil, "q\nx;\ny;", `line 1 names the columns "q"; ` + headerAdvice + ` 2:{"q":"x;"} 3:{"q":"y;"}`},
		{version2, []string{"a", "b"}, "1,2,3;4", `"a", "b" 1:{"a":"1,2,3","b":"4"}`},
		{version2, []string{"a", "b"}, "sep=:\n1:2", `"a", "b" 2:{"a":"1","b":"2"}`},
		{string(version3), nil, "1,x", `1:{"id":"1","text":"x"}`},
		{string(version3), []string{"id"}, "1,x", "begun without these --columns"},
	} {
		name := filepath.Join(t.TempDir(), "out")
		if err := cmp.Or(os.WriteFile(name, nil, 0o600), os.WriteFile(name+JournalSuffix, []byte(c.journal), 0o600)); err != nil {
			t.Fatal(err)
		}
		// The second run has no flags, and reads what the first has written.
		for _, cfg := range []Config{{Format: FormatCSV, Columns: c.columns}, {}} {
			cfg.Function, cfg.ResultsFile = "f.default", name
			r, got := &Run{Config: cfg}, ""
			note := func(format string, args ...any) { got += " " + fmt.Sprintf(format, args...) }
			err := cmp.Or(r.openFiles(), r.chooseFormat(nil))
			if err == nil {
				err = eachRecord(strings.NewReader(c.input), r.Format, &r.input, note, func(rec record) error {
					note("%d:%s", rec.line, rec.body)
					return r.journal.addFormat(r.Format, &r.input)
				})
			}
			_ = r.close()
			if !strings.Contains(fmt.Sprint(got, err), c.want) {
				t.Errorf("%q: got %s, %v, want %s", c.input, got, err, c.want)
			}
			if err != nil {
				break
			}
		}
	}
}

func TestBegunRunKeepsSendingRowsAsText(t *testing.T) {
	const table = "a,b\n1,\"x\ny\"\n"
	dir := t.TempDir()
	input, results := filepath.Join(dir, "people.csv"), filepath.Join(dir, "out")
	journal := `{"version":5,"request":"f.default"}` + "\nf rows\n" + queued(1, "a,b")
	for name, text := range map[string]string{input: table, results: "", results + JournalSuffix: journal} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, _ := os.Open(input)
	defer f.Close()
	file, _ := asInputFile(f)
	for _, chosen := range []Format{"", FormatLines} {
		r := &Run{Config: Config{Function: "f.default", ResultsFile: results, Format: chosen}}
		err := cmp.Or(r.openFiles(), r.chooseFormat(file), r.close())
		records, _ := readAs(file.reader(), r.Format)
		if got := strings.Join(records, "|"); err != nil || got != "1:a,b|2:1,\"x\ny\"" {
			t.Errorf("--format %q: got %q, %v", chosen, got, err)
		}
	}
}

// The programs have written these journals, and have queued the first record.
func TestReleasedJournalsKeepTheirRecords(t *testing.T) {
	const report = "Report,South,Final,Public,\n\ncity,2020,2021,2022,2023\nRome,1,2,3,4\nOslo,5,6,7,8\n"
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ journal, input, want string }{
		{"version2-report", report, `5:{"city":"Oslo","2020":"5"`},
		{"version3-report", report, `5:{"Report":"Oslo","South":"5"`},
		{"version4-windows", "name;city\nAl;Rome\nM\xfcller;K\xf6ln\n", `3:{"name":"Müller","city":"Köln"}`},
		{"version4-utf16", "a\x00\t\x00b\x00\n\x001\x00\t\x00x\x00\n\x002\x00\t\x00\xfc\x00\n\x00", `3:{"a":"2","b":"ü"}`},
		{"version4-quote", "id,t\n1,a\n2,\"Best\n3,x\n4,27\"\n5,e\n", `3:{"id":"2","t":"Best\n3,x\n4,27"}`},
		{"version5", "city:size\n\"\xd2\xf3\xeb\xe0:5\n", `2:{"city":"\"Тула","size":"5"}`},
	} {
		results := filepath.Join(dir, c.journal)
		if err := os.WriteFile(results, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second run reads what the first has added
			if got, messages := readInRun(Config{ResultsFile: results}, c.input); !strings.Contains(got, c.want) {
				t.Errorf("%s: got %s and %q, want %s", c.journal, got, messages, c.want)
			}
		}
	}
}
