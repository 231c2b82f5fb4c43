package dataset

import (
	"compress/gzip"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func packed(text string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

// checkFile compares the records of a file with want, or after a ! the error.
func checkFile(t *testing.T, name, text string, chosen Format, want string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f, _ := os.Open(path)
	defer f.Close()
	file, _ := asInputFile(f)
	var all []string
	format, err := file.format(chosen, &inputOptions{})
	if err == nil {
		all, err = readAs(f, format)
	}
	got := strings.Join(all, "|")
	if message, isError := strings.CutPrefix(want, "!"); isError != (err != nil) || isError && !strings.Contains(err.Error(), message) || !isError && got != want {
		t.Errorf("%s %.200q: got %.200s, %v, want %.200s", name, text, got, err, want)
	}
}

//test:slow
//test:simulation
func TestFilesAreReadAsWhatTheyAre(t *testing.T) {
	longArray := "[1" + strings.Repeat(" ", 2*sampleBytes) + "]"
	for _, c := range [][3]string{
		{"a.jsonl.gz", packed("{}\n") + packed("\n[]"), "1:{}|3:[]"},
		{"a.gz", packed("a\nb")[:20], "!gzip file is incomplete"},
		{"a.JSON.gz", packed(`[1, "a", [2], {"b": 1e400}]`), `1:1|2:"a"|3:[2]|4:{"b":1e400}`},
		{"a.json", "\ufeff[\r\n {\"a\":\r\n 1}\r\n]\r\n[2]", `1:{"a":1}|2:2`},
		{"a.json", "{\n \"a\": \"Müller\"\n}\n{\n}", `1:{"a":"Müller"}|2:{}`},
		{"a.json", "[]", ""},
		{"a.json", "\n [\n{\"a\": 1, \"a\": 2}\n]\n", `1:{"a":1,"a":2}`},
		{"a.json", "[\n1,\n]", "!is not valid JSON"},
		{"a.json", "{'a': NaN}\n{'a': NaN}", "1:{'a': NaN}|2:{'a': NaN}"},
		{"a.json", longArray + "\n[2]", "1:" + longArray + "|2:[2]"},
		{"a.json", longArray + "\n", "1:1"},
		{"A.TSV", "a\tb\n1\tx", `2:{"a":"1","b":"x"}`},
		{"a.Csv.gz", packed("a,b\n1,x"), `2:{"a":"1","b":"x"}`},
		{"a.csv", "1,2\n3,4", "!--format lines"},
		{"a.csv", "[\n1,\n2]", "1:1|2:2"},
		{"a.json", "// comment\n[\n1]", "!begins in line 1"},
		{"a.json", "[1, 2]\n\n[3]", "1:[1, 2]|3:[3]"},
		{"a.json", "{oops\n{ }", "1:{oops|2:{ }"},
		{"a.json", "[\n1,\n{oops}]", "!begins in line 3 is not valid JSON"},
		{"a.json", "[\n1,\n2", "!incomplete"},
		{"a.txt", "[\n\"a\n", "1:[|2:\"a"},
		{"a.txt", "a\x01b\x01ä", "1:a\x01b\x01ä"},
		{"a.csv", "a;b\r\n1;\"x\r\n\r\n\"\"y\"\r\n\r\n2;5\" disk", `2:{"a":"1","b":"x\n\n\"y"}|4:{"a":"2","b":"5\" disk"}`},
		{"a.tsv", "a\tb\n1\t\"x\n2\t\"y\" z", `2:{"a":"1","b":"\"x"}|3:{"a":"2","b":"\"y\" z"}`},
		{"a.csv", "a,b\n1,\"x\ny\n2,z", "!line 2: a cell begins with"},
		{"a.csv", "PK\x03\x04", "!save the sheet as CSV"},
		{"a.tar.gz", packed(strings.Repeat("\x00", tarMagicOffset) + "ustar  \x00a,b\n"), "!is a tar archive"},
		{"a", "%PDF-1.4\n", "!send its path"},
		{"a", "\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR", "!line 1 is not UTF-8"},
	} {
		checkFile(t, c[0], c[1], "", c[2])
	}
	checkFile(t, "a.json", "%PDF-\n[\n", FormatLines, "1:%PDF-|2:[")
	checkFile(t, "a.csv", "a,b\n1,x", FormatLines, "1:a,b|2:1,x")
}

func TestCSVAsExcelSavesIt(t *testing.T) {
	const row = `:{"name":"Müller","price":"1,5"}`
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("name\tprice\r\nMüller\t1,5\r\n")
	for _, c := range [][2]string{
		{"\ufeffname,price\rMüller,\"1,5\"\r\x1a", "2" + row},
		{"name;price\r\nMüller;1,5\r\n;\r\n", "2" + row},
		{utf16, "2" + row},
		{"sep=:\nname:price\nMüller:1,5", "3" + row},
		{"Prices, net;;\n;;\nname;price;\n\nMüller;1,5;\nname;price;", "5" + row},
		{"Prices\n\nname;price\nMüller;1,5", "4" + row},
		{",a\n0,\"x\n<y>\"\n1,", `2:{"column1":"0","a":"x\n<y>"}|3:{"column1":"1","a":""}`},
		{"word\nword\na; b\nc", `2:{"word":"word"}|3:{"word":"a; b"}|4:{"word":"c"}`},
		{"name; price\nMüller; 1,5", "2" + row},
		{"", ""},
		{"Staff,,\na,b,c\n1,,\n2,,", `3:{"a":"1","b":"","c":""}|4:{"a":"2","b":"","c":""}`},
		{",0\n1,2", `2:{"column1":"1","0":"2"}`},
		{"a,b\n1,2\n3,4\n\nc,d,e\n1,2,3\n4,5,6", "!--header-line 5"},
		{"a, b;c, d\n1, 2;3,4", "!could separate"},
		{"\"a\", \"b\"\n1, 2", "!space between"},
		{"a,b\n1,2,3\n4,5,6", "!line 2 has 3 cells"},
		{"a,b;c\n1,2;3", "!line 1: both ',' and ';'"},
		{"a,b\n\"1\n\",2\n3,4,5", "!line 4 has 3 cells"},
		{"```csv\na,b\n1,2\n```", "!line 4 is a code fence"},
		{"a,a\n1,2", "!two columns named"},
		{"1,2\n3,4", "!looks like a record"},
		{"a,b\nü,1\n\xfc,2", "!line 3 is not UTF-8"},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}

func TestLine1IsTheHeaderUnlessItIsATitle(t *testing.T) {
	for _, c := range [][2]string{
		{"a,b,c,\n,,,\n1,2,3,x\n4,5,6,y", `3:{"a":"1","b":"2","c":"3","column4":"x"}|4:{"a":"4","b":"5","c":"6","column4":"y"}`},
		{"a,b,c,\n,,,\nA1,x,y,z\nB2,x,y,z", `3:{"a":"A1","b":"x","c":"y","column4":"z"}|4:{"a":"B2","b":"x","c":"y","column4":"z"}`},
		{"text,\nhello,pos", "!could be a title or the header"},
		{"Staff\n\na,b,\n1,2,x\n3,4,y", `4:{"a":"1","b":"2","column3":"x"}|5:{"a":"3","b":"4","column3":"y"}`},
		{"query\nSELECT 1;\nSELECT 2;", `2:{"query":"SELECT 1;"}|3:{"query":"SELECT 2;"}`},
		{"my query\nSELECT a, b;\n\"x\n\"\"y\"", `2:{"my query":"SELECT a, b;"}|3:{"my query":"x\n\"y"}`},
		{"to\na;b\nc;d\ne;f;g", `2:{"to":"a;b"}|3:{"to":"c;d"}|4:{"to":"e;f;g"}`},
		{"text\na, b\nc, d\ne, f, g", `2:{"text":"a, b"}|3:{"text":"c, d"}|4:{"text":"e, f, g"}`},
		{"a;b\n1\n2\n3\n4;5", `2:{"a":"1","b":""}|3:{"a":"2","b":""}|4:{"a":"3","b":""}|5:{"a":"4","b":"5"}`},
		{"a;b;c\n1,5;x\n2,5;y", `2:{"a":"1,5","b":"x","c":""}|3:{"a":"2,5","b":"y","c":""}`},
		{"a,b\n1,\"x\n\ty\n\tz\n\t\"", `2:{"a":"1","b":"x\n\ty\n\tz\n\t"}`},
		{"Prices, net\na;b;c\n1,5;2;3\n4;5;6", `3:{"a":"1,5","b":"2","c":"3"}|4:{"a":"4","b":"5","c":"6"}`},
		{"Year,2024,,\n,,,\na,b,c,d\n1,2,3,4", `4:{"a":"1","b":"2","c":"3","d":"4"}`},
		{"Staff\na,b\n1,2", `3:{"a":"1","b":"2"}`},
		{"\"a\"\t\"b\"\n1\t\"x\\\"y\"", "!line 2: a cell begins with"},
		{"a\tb\n1\t\"x\"\x1a", `2:{"a":"1","b":"x"}`},
		{"a\n\"x\";\ny;", "!line 2: a cell begins with"},
		{"a\nx,\ny,", `2:{"a":"x"}|3:{"a":"y"}`},
		{"Year,2024,\n,,\na,b,c\n1,2,3", `4:{"a":"1","b":"2","c":"3"}`},
		{"a,b,\n,,\n1,2,3\n4,5,6", `3:{"a":"1","b":"2","column3":"3"}|4:{"a":"4","b":"5","column3":"6"}`},
		{"x,x\n1,2", "!--columns"},
		{"1,2\n3,4", "!--columns"},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}

func TestTitleIsNotTakenForTheHeader(t *testing.T) {
	for _, c := range [][2]string{
		{"Report\nid;name;city\n1;A;B", `3:{"id":"1","name":"A","city":"B"}`},
		{"Sales report\nid, name, city\n1, A, B", "!could be a title or the header"},
		{"Sales,Q1,\n,,\nname,team,city\nA,x,B", "!could be a title or the header"},
		{"Staff list,North,May,\n,,,\na,b,c,d\nw,x,y,z", "!could be a title or the header"},
		{"Staff,North,May,,\n,,,,\na,b,c,d,e\nv,w,x,y,z", "!could be a title or the header"},
		{"Report,ACME Ltd,\nAll staff,,\na,b,c\nx,y,z", "!could be a title or the header"},
		{"Sales report,ACME,EUR,\n,,,\n2024,a,b,c\nN,1,2,3", `4:{"2024":"N","a":"1","b":"2","c":"3"}`},
		{"Export, May, 2024\na;b, EUR;c\nA;1,5;2\nB;2,5;3", "!choose one with --separator"},
		{"\"Best\" films\n\na\tb\n1\t\"x, y\"\n2\tz", "!line 1: a cell begins"},
		{"Staff,North,May,\n,,,\na,b,c,d\nw,x,y,z", "!could be a title or the header"},
		{"Sales report,May 2024,\nname,city,price\nA,B,1\nC,D,2", "!could be a title or the header"},
		{"My list\na,b,c\nA,,\nB,,\nC,x,y", `3:{"a":"A","b":"","c":""}|4:{"a":"B","b":"","c":""}|5:{"a":"C","b":"x","c":"y"}`},
		{"Sales,Q1,\n,,\nname,id,city\nA,1,B", `4:{"name":"A","id":"1","city":"B"}`},
		{"Prices, net, EUR\nBerlin, May\n\na;b\n1,5;2\n1,5;2,5\n3;4,5\n5,5;6,5", `5:{"a":"1,5","b":"2"}|6:{"a":"1,5","b":"2,5"}|7:{"a":"3","b":"4,5"}|8:{"a":"5,5","b":"6,5"}`},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}

func TestQuotedCellWithTabsIsNotSplit(t *testing.T) {
	const table = "a\tb\n1\t\"x\n2\ty\""
	checkFile(t, "table", table, FormatCSV, `!line 2: a " begins a cell that ends in line`)
	checkFile(t, "table", table+"\n3\t\"z\" z", FormatCSV, `2:{"a":"1","b":"\"x"}|3:{"a":"2","b":"y\""}|4:{"a":"3","b":"\"z\" z"}`)
}

func TestTextThatBeginsWithJSONIsSentAsLines(t *testing.T) {
	checkFile(t, "a.log", "{\n}\n[INFO] up", "", "1:{|2:}|3:[INFO] up")
}

func TestBareQuotesBetweenTabsAreText(t *testing.T) {
	for _, c := range [][2]string{
		{"1\t\"Hi\"\n2\t\"No,\" she said", `2:{"a":"1","b":"\"Hi\""}|3:{"a":"2","b":"\"No,\" she said"}`},
		{"1\t\"cut\n\n2\tx", `2:{"a":"1","b":"\"cut"}|4:{"a":"2","b":"x"}`},
		{"\"\tO\n\"\tO", `2:{"a":"\"","b":"O"}|3:{"a":"\"","b":"O"}`},
		{strings.Repeat("\n", sampleLines) + "1\t\"x\n2\ty\"", `!line 1002: a " begins a cell that ends in line`},
		{strings.Repeat("\n", sampleLines-2) + "1\t\"x\ny\"", `1000:{"a":"1","b":"x\ny"}`},
		{"1\t\"x\ny\"\n2\t\"No\" z", "!line 3 may be part of a cell"},
	} {
		checkFile(t, "table", "a\tb\n"+c[0], FormatCSV, c[1])
	}
}

func TestJSONDocumentIsNotCutIntoLines(t *testing.T) {
	checkFile(t, "a.geojson", "\ufeff{\"features\":[\n{}\n]}", "", `1:{"features":[{}]}`)
	checkFile(t, "a", "[\n1,"+strings.Repeat(" ", sampleBytes)+"2]", "", "1:1|2:2")
	checkFile(t, "a", "[\n1,\n2]", FormatCSV, "!--format json")
	checkFile(t, "a.txt", "\n[1, 2]\n", "", "2:[1, 2]")
	checkFile(t, "a.jsonl", "{\"a\":\n{}\n{}", "", `1:{"a":|2:{}|3:{}`)
	for line, want := range map[string]bool{`{"features":[`: true, `[{"a":1}`: true, `[{"a":NaN},`: true, "[INFO] up": false, "{}": false} {
		noted := false
		noteDoubts(record{line: 1, body: []byte(line)}, "", func(string, ...any) { noted = true })
		if noted != want {
			t.Errorf("%s: noted: %v", line, noted)
		}
	}
}

func FuzzFormats(f *testing.F) {
	f.Add("sep=;\nt;\na;b\n\"1\r\n\";\xfc", uint8(3))
	f.Add("t,\n\na,b\n1,2", uint8(0))
	f.Add(`[{"a": 1}, 2] "x"`, uint8(0))
	f.Add("a\tb\n1\t\"x\n2\t\"y\" z", uint8(0))
	f.Fuzz(func(t *testing.T, text string, headerLine uint8) {
		isJSONDocument([]byte(text))
		beginsWithMultilineJSON([]byte(text))
		opensJSON([]byte(text))
		_, _ = ParseColumns(text)
		for _, format := range []Format{FormatCSV, FormatJSON, formatRows} {
			_ = eachRecord(strings.NewReader(text), format, &inputOptions{headerLine: int(headerLine)}, func(string, ...any) {}, func(r record) error {
				if r.isValue && !json.Valid(r.body) {
					t.Errorf("%s: got %q", format, r.body)
				}
				return nil
			})
		}
	})
}

func TestParseColumns(t *testing.T) {
	for row, want := range map[string]string{`id , "a, b"`: "id|a, b", "": "", "a,a": "", "a,": "", "a;b": "", "a\nb": ""} {
		if names, err := ParseColumns(row); strings.Join(names, "|") != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", row, names, err)
		}
	}
}
