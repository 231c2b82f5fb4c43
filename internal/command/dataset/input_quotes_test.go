package dataset

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestOpenQuoteSwallowsNoRows(t *testing.T) {
	for _, table := range []string{
		"id,stars,title\nr1,4,\"Best buy\nr2,5,Good\nr3,4,Monitor 27\"\n",
		"name,title\nAl,\"Best buy\nBo,Monitor 27\"\n",
		"name,note\nAl,\"Best buy\nBo,\nCy,\nDi,27\"\n",
		"id,title,note\n1,\"Best buy,\n2,Good,\n3,Monitor 27\",\n",
		"id,title,size\n1,\"Big TV,55\n2,Radio,5\n3,Monitor,27\"\n4,Desk,60\n",
		"title,stars\n\"Best buy,4\nGood,5\n\nMonitor 27\",3\n",
		"id,title,stars\n1,\"Best buy,4\n2,Monitor 27\",3\n",
	} {
		for separator := range strings.SplitSeq(",;|", "") {
			table := strings.ReplaceAll(table, ",", separator)
			checkFile(t, "a.csv", table, FormatCSV, `!line 2: a " begins a cell that ends in line`)
			checkFile(t, "a.csv", table, "", "!--quotes text")
		}
	}
	checkFile(t, "a", "id,a\n1,\"x\ny\"\n2,\"Best\n3,27\"", FormatCSV, "!line 4")
}

func TestQuotesFlagSettlesTheDoubt(t *testing.T) {
	for quotes, want := range map[Quotes]string{
		QuotesText: `2:{"a":"1","b":"\"x"}3:{"a":"2","b":"y\""}`,
		QuotesCSV:  `2:{"a":"1","b":"x\n2;y"}`,
	} {
		results := filepath.Join(t.TempDir(), "out")
		for _, flag := range []Quotes{quotes, ""} {
			if got, messages := readInRun(Config{Dialect: Dialect{Quotes: flag}, ResultsFile: results}, "a;b\n1;\"x\n2;y\""); got != want {
				t.Errorf("%s: got %s and %q, want %s", quotes, got, messages, want)
			}
		}
	}
}

func TestSeparatorFlagSettlesTheDoubt(t *testing.T) {
	if got, messages := readInRun(Config{Dialect: Dialect{Separator: ';'}}, "a,b;c\n1,2;3"); got != `2:{"a,b":"1,2","c":"3"}` {
		t.Errorf("got %s and %q", got, messages)
	}
}

func TestCellsOfSeveralLinesStayValid(t *testing.T) {
	for _, cell := range []string{
		"Main St 5\nSpringfield, IL", "Dear Al,\nthanks,bye", "a,b\nc,d", "f(a,b)\ng(c,d)\n\nreturn",
		strings.Repeat("x = 1; y = 2;\n", 50), strings.Repeat("| a | b |\n", 2*sampleLines),
	} {
		text, _ := json.Marshal(cell)
		checkFile(t, "a", "id,text\n1,\""+cell+"\"", FormatCSV, fmt.Sprintf(`2:{"id":"1","text":%s}`, text))
	}
	for _, cell := range []string{"Dear Bob,\n\nThanks a lot,\nBest regards,\nAda", "def add(a,b):\n    return sum([a,b])", "[\n  1,\n  2,\n  3\n]",
		"Oak chair\nNow only $1,299", "1 Main St\nLondon,UK"} {
		text, _ := json.Marshal(cell)
		checkFile(t, "a", "name,text\nHi,\""+cell+"\"", FormatCSV, fmt.Sprintf(`2:{"name":"Hi","text":%s}`, text))
	}
	checkFile(t, "a", "name,address\nAl,\"Main St\nRome, IT\"\nBo,\"Elm St\nOslo,NO\"", FormatCSV,
		`2:{"name":"Al","address":"Main St\nRome, IT"}|3:{"name":"Bo","address":"Elm St\nOslo,NO"}`)
}

func TestWideTableHasLimits(t *testing.T) {
	checkFile(t, "a", "a,b\n1,2\n"+strings.Repeat(",", maxCells)+"x", FormatCSV, "!line 3 has more than 250000 cells")
	_, messages := readInRun(Config{}, strings.Repeat(",", 9999)+"z")
	if got := fmt.Sprint(messages); len(got) > 1000 || !strings.Contains(got, "and 9980 more") {
		t.Errorf("got %.1000s", got)
	}
}
