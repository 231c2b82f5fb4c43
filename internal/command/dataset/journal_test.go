package dataset

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
		{version2 + "f csv\n", nil, "q\nx;\ny;", `2:{"q":"x"} 3:{"q":"y"}`},
		{version2 + "f csv\n", nil, "a,b,\n\nc,d,e\n1,2,3", `4:{"c":"1","d":"2","e":"3"}`},
		{version2, nil, "q\nx;\ny;", `line 1 names the columns "q"; ` + headerAdvice + ` 2:{"q":"x;"} 3:{"q":"y;"}`},
		{version2, []string{"a", "b"}, "1,2,3;4", `"a", "b" 1:{"a":"1,2,3","b":"4"}`},
		{version2, []string{"a", "b"}, "sep=:\n1:2", `"a", "b" 2:{"a":"1","b":"2"}`},
		{string(version3), nil, "1,x", `1:{"id":"1","text":"x"}`},
		{string(version3), []string{"id"}, "1,x", "begun without these --columns"},
	} {
		name := filepath.Join(t.TempDir(), "out")
		if err := cmp.Or(os.WriteFile(name, nil, 0o600), os.WriteFile(name+journalSuffix, []byte(c.journal), 0o600)); err != nil {
			t.Fatal(err)
		}
		// The second run has no flags, and reads what the first has written.
		for _, cfg := range []Config{{Format: FormatCSV, Columns: c.columns}, {}} {
			cfg.Function, cfg.ResultsFile = "f.default", name
			r, got := &Run{Config: cfg}, ""
			note := func(format string, args ...any) { got += " " + fmt.Sprintf(format, args...) }
			err := cmp.Or(r.openFiles(), r.chooseFormat(nil))
			if err == nil {
				err = eachRecord(strings.NewReader(c.input), r.Format, &r.table, note, func(rec record) error {
					note("%d:%s", rec.line, rec.body)
					return r.journal.addFormat(r.Format, r.table)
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
