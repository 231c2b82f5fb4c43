package dataset

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// readInRun reads input as a run does, and compares it with the journal. The last message is the error, if there is one.
func readInRun(cfg Config, input string) (records string, messages []string) {
	cfg.Function, cfg.Format = "f.default", FormatCSV
	r := &Run{Config: cfg}
	defer r.close()
	note := func(format string, args ...any) { messages = append(messages, fmt.Sprintf(format, args...)) }
	err := cmp.Or(r.openFiles(), r.chooseFormat(nil))
	if err == nil {
		check := &inputCheck{ledger: &r.ledger}
		err = eachRecord(strings.NewReader(input), r.Format, &r.input, note, func(rec record) error {
			records += fmt.Sprintf("%d:%s", rec.line, rec.body)
			_, err := r.recordInput(check, rec)
			return err
		})
	}
	if err != nil {
		return "error", append(messages, err.Error())
	}
	return records, messages
}

func TestHeaderLineOverridesTheGuess(t *testing.T) {
	for _, c := range []struct {
		line        int
		input, want string
	}{
		{2, "Customers,\nname,email\nA,B", `3:{"name":"A","email":"B"}`},
		{1, "a,,\n\nx,y,z", `3:{"a":"x","column2":"y","column3":"z"}`},
		{1, "name\nDoe, Jane", `2:{"name":"Doe, Jane"}`},
		{1, "2023,2024\n1,2", `2:{"2023":"1","2024":"2"}`},
		{2, "\"open\t\na\tb\n1\t\"x\"", `3:{"a":"1","b":"x"}`},
		{3, "\"two\nlines\",\na,b\n1,2", `3:{"a":"1","b":"2"}`},
		{3, "sep=:\nx:y\na:b\n1:2", `4:{"a":"1","b":"2"}`},
		{2001, strings.Repeat("x,y\n", 2000) + "a;b\n1,5;2", `2002:{"a":"1,5","b":"2"}`},
		{2, "a,b\n,\n1,2", "error"},
		{1, "sep=;\na;b\n1;2", "error"},
		{3, "a,b\n1,2\n", "error"},
	} {
		results := filepath.Join(t.TempDir(), "out")
		for _, line := range []int{c.line, c.line, 0} { // the later runs continue the first
			if got, messages := readInRun(Config{HeaderLine: line, ResultsFile: results}, c.input); got != c.want {
				t.Errorf("%.60q, line %d: got %s and %q, want %s", c.input, line, got, messages, c.want)
			}
			if c.want == "error" {
				break
			}
		}
	}
}

func TestMessagesAboutTheHeaderNameTheFlag(t *testing.T) {
	for _, input := range []string{
		"Customers,\nname,email\nA,B", "Staff\na,b\n1,2", "Staff\n\na,b\n1,2", "a,b\n\n1,2", "1,2\n3,4", "a,a\n1,2", "a,b\n1,2\na,b\n1,2,3",
		"a,b\n1,2\n3,4\n\nc,d,e\n1,2,3\n4,5,6", "a,b;c\n1,2;3", "\"Best\" films\na,b\n1,2", "a, \"b\"\n1,2",
	} {
		_, messages := readInRun(Config{}, input)
		if len(messages) == 0 || slices.ContainsFunc(messages, func(m string) bool { return !strings.Contains(m, "--header-line") }) {
			t.Errorf("%q: got %q", input, messages)
		}
	}
}

func TestAddedLinesDoNotChangeTheLayout(t *testing.T) {
	for _, c := range [][3]string{
		{"a\tb\n1\t\"x\"", "\n2\t\"y\" z", "error"},
		{"a\nx", "\nb;c\nd;e\nf;g", `2:{"a":"x"}3:{"a":"b;c"}4:{"a":"d;e"}5:{"a":"f;g"}`},
		{"a,\n\nx,y", "\nz,1", `4:{"x":"z","y":"1"}`}, // no record was sent
		{"a,b\n\nx,y", "\nz,1", `3:{"a":"x","b":"y"}4:{"a":"z","b":"1"}`},
	} {
		cfg := Config{ResultsFile: filepath.Join(t.TempDir(), "out")}
		readInRun(cfg, c[0])
		if got, messages := readInRun(cfg, c[0]+c[1]); got != c[2] {
			t.Errorf("%q: got %s and %q, want %s", c[0], got, messages, c[2])
		}
	}
}

// The programs have written these journals for title.csv. Version 3 took the title for the header.
func TestEachJournalKeepsItsHeader(t *testing.T) {
	dir := t.TempDir()
	input, err := os.ReadFile("testdata/title.csv")
	if err := cmp.Or(err, os.CopyFS(dir, os.DirFS("testdata"))); err != nil {
		t.Fatal(err)
	}
	headerLines := map[string]int{"version3-title": 1, "version4-title": 3}
	for name, want := range map[string]string{"version3-title": `3:{"Acme":"product"`, "version4-title": `4:{"product":"tea"`} {
		cfg := Config{ResultsFile: filepath.Join(dir, name)}
		if err := os.WriteFile(cfg.ResultsFile, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, cfg.HeaderLine = range []int{0, headerLines[name]} {
			if got, messages := readInRun(cfg, string(input)); !strings.HasPrefix(got, want) {
				t.Errorf("%s: got %s and %q, want %s", name, got, messages, want)
			}
		}
		cfg.HeaderLine = 4
		if _, messages := readInRun(cfg, string(input)); !strings.Contains(fmt.Sprint(messages), "begun without --header-line 4") {
			t.Errorf("%s: got %q", name, messages)
		}
	}
}

func TestCorrectedTableIsNotReadWithItsOldLayout(t *testing.T) {
	for name, c := range map[string]struct {
		headerLines         [2]int
		before, after, want string
	}{
		"separator":     {[2]int{}, "a,b\n1,2", "a;b\n1;2", `2:{"a":"1","b":"2"}`},
		"second column": {[2]int{}, "a\n1", "a,b\n1,2", `2:{"a":"1","b":"2"}`},
		"quotes":        {[2]int{}, "a\tb\n1\t\"x\" y", "a\tb\n1\t\"x y\"", `2:{"a":"1","b":"x y"}`},
		"title":         {[2]int{}, "Staff\n\na,b\n1,2", "a,b\n1,2", `2:{"a":"1","b":"2"}`},
		"chosen header": {[2]int{2, 0}, "x,y\na,b\n1,2", "x;y\na;b\n1;2", `3:{"a":"1","b":"2"}`},
		"new choice":    {[2]int{0, 2}, "x,y\na,b\n1,2", "x;y\na;b\n1;2", `3:{"a":"1","b":"2"}`},
	} {
		results := filepath.Join(t.TempDir(), "out")
		readInRun(Config{HeaderLine: c.headerLines[0], ResultsFile: results}, c.before)
		for _, line := range []int{c.headerLines[1], 0} {
			if got, messages := readInRun(Config{HeaderLine: line, ResultsFile: results}, c.after); got != c.want {
				t.Errorf("%s: got %s and %q, want %s", name, got, messages, c.want)
			}
		}
	}
}
