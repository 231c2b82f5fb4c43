package dataset

import (
	"fmt"
	"strings"
	"testing"
)

func TestEmptyLineEndsATitle(t *testing.T) {
	for _, title := range []string{"Sales", "Customers,", "Acme,Sales,Confidential,", "Sales, May", "Report\n\nAcme,Sales,Confidential,"} {
		for separator := range strings.SplitSeq(separators, "") {
			input := strings.ReplaceAll(title+"\n\nproduct,Q1,Q2,Q3\ntea,a,b,c", ",", separator)
			checkFile(t, "table", input, FormatCSV, fmt.Sprintf(`%d:{"product":"tea","Q1":"a","Q2":"b","Q3":"c"}`, strings.Count(title, "\n")+4))
		}
	}
}

func TestAdvisedEmptyLineWorks(t *testing.T) {
	titles := []string{
		"Sales", "Sales report", "Customers,", "Sales,,,", "Acme,Sales,EUR,", "Acme,Sales,EUR", "Sales, May", "Sales; May", "Year,2024", "Year,2024,",
		`"Best" films`, `"Sales, May"`, "Acme\nSales", "Acme, Inc.\nSales, May", "Acme\n\nSales,May,", "Acme,Sales,EUR,\nMay", "a,b,c,d,e",
	}
	tables := []string{
		"name,city\nAl,Rome\nBo,Oslo", "name, city\nAl, Rome\nBo, Oslo", "a,b,c\n1,2,3\n4,5,6", "a,b,\n1,2,3\n4,5,6", "a,b\n1,2", ",a,b\n1,2,3\n4,5,6",
		"item,Q1,Q2,Q3\ntea,a,b,c\njam,d,e,f", "item,2023,2024,2025\ntea,1,2,3\njam,4,5,6", "a,b,c\n\nu,v,w\nx,y,z", "a,b,c\nu,v\nx,y",
	}
	for _, title := range titles {
		for _, table := range tables {
			for separator := range strings.SplitSeq(separators, "") {
				table := strings.ReplaceAll(table, ",", separator)
				if _, messages := readInRun(Config{}, title+"\n"+table); !strings.Contains(fmt.Sprint(messages), "put an empty line") {
					continue
				}
				input := title + "\n\n" + table
				want, _ := readInRun(Config{HeaderLine: strings.Count(title, "\n") + 3}, input)
				if got, messages := readInRun(Config{}, input); got != want {
					t.Errorf("%q: got %s and %.70q, want %s", input, got, messages, want)
				}
			}
		}
	}
}

func TestNoteAdvisesNoRecordAsHeader(t *testing.T) {
	for input, want := range map[string]string{
		"Sales\n\nname,city\n\nAl,Rome\nBo,Oslo":          "line 3 is the header",
		"Sales,May\n\nname,city\n\nAl,Rome\nBo,Oslo":      "--header-line 3",
		"Sales,May\n\nDraft\nname,city\nAl,Rome\nBo,Oslo": "--header-line 4",
	} {
		_, messages := readInRun(Config{}, input)
		if got := fmt.Sprint(messages); !strings.Contains(got, want) || strings.Contains(got, "--header-line 5") {
			t.Errorf("%q: got %s, want %s", input, got, want)
		}
	}
}

func TestEmptyLineInATableDropsNoRecord(t *testing.T) {
	for _, c := range [][2]string{
		{"a,b\n\nu,v\nx,y", `3:{"a":"u","b":"v"}|4:{"a":"x","b":"y"}`},
		{"name,city,\n\nAl,Rome\nBo,Oslo", `3:{"name":"Al","city":"Rome"}|4:{"name":"Bo","city":"Oslo"}`},
		{"item,price\n\nTea,free\nJam,3", `3:{"item":"Tea","price":"free"}|4:{"item":"Jam","price":"3"}`},
		{"item,price\n,\nTea,free\nJam,3", `3:{"item":"Tea","price":"free"}|4:{"item":"Jam","price":"3"}`},
		{"url\n\nexample.com\na.org/x", `3:{"url":"example.com"}|4:{"url":"a.org/x"}`},
		{"name, city\r\r\nAl,Rome\r\r\nBo,Oslo", `3:{"name":"Al","city":"Rome"}|5:{"name":"Bo","city":"Oslo"}`},
		{"a,b,c\n\nu,v\n\nx,y", `3:{"a":"u","b":"v","c":""}|5:{"a":"x","b":"y","c":""}`},
		{"a,b,\n\nu,v,w\n\nx,y,\n\nq,r,", `3:{"a":"u","b":"v","column3":"w"}|5:{"a":"x","b":"y"}|7:{"a":"q","b":"r"}`},
		{"a,b,c,\n\nA1,u,v,w\nB2,x,y,z", `3:{"a":"A1","b":"u","c":"v","column4":"w"}|4:{"a":"B2","b":"x","c":"y","column4":"z"}`},
		{"street\n\nMain St\n12 Elm St", `3:{"street":"Main St"}|4:{"street":"12 Elm St"}`},
		{"a,b,c,\n\n1,u,v,w\n2,x,y,z", `3:{"a":"1","b":"u","c":"v","column4":"w"}|4:{"a":"2","b":"x","c":"y","column4":"z"}`},
		{"a\n\nNA\n1", `3:{"a":"NA"}|4:{"a":"1"}`},
		{"a\tb\tc\t\n\t\t\t\nA1\tu\tv\tw\nB2\tx\ty\tz", `3:{"a":"A1","b":"u","c":"v","column4":"w"}|4:{"a":"B2","b":"x","c":"y","column4":"z"}`},
		{"first name\n\nAnn\nBob", `3:{"first name":"Ann"}|4:{"first name":"Bob"}`},
		{"a,b\n1,\n\na,b\n3,4", `2:{"a":"1","b":""}|5:{"a":"3","b":"4"}`},
		{"a,b,\n\n1,2,3\n4,5,6", `3:{"a":"1","b":"2","column3":"3"}|4:{"a":"4","b":"5","column3":"6"}`},
		{"a,b,c,\r\r\nx,1,2,3\r\r\ny,4,5,6", `3:{"a":"x","b":"1","c":"2","column4":"3"}|5:{"a":"y","b":"4","c":"5","column4":"6"}`},
		{"text\n\"x\n\na,b\n1,2\"", `2:{"text":"x\n\na,b\n1,2"}`},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}
