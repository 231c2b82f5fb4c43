package dataset

import (
	"fmt"
	"strings"
	"testing"
)

func TestEmptyLineEndsATitle(t *testing.T) {
	titles := []string{
		"Sales", "Customers,", "Acme,Sales,Confidential,", "Sales, May", "Sales; May", `"Best" films`, "Acme, Sales, North, May, 2024",
		"Acme, Inc.\nSales, May\nBerlin, Germany", "Report\n\nAcme,Sales,Confidential,", "a,b,c,d,e",
	}
	for _, title := range titles {
		for _, separator := range strings.Split(separators, "") {
			for _, empty := range []string{"", " ", ",,,"} {
				table := strings.ReplaceAll(empty+"\nproduct,Q1,Q2,Q3\ntea,a,b,c\nrice,d,e,f", ",", separator)
				row := strings.Count(title, "\n") + 4
				want := fmt.Sprintf(`%d:{"product":"tea","Q1":"a","Q2":"b","Q3":"c"}|%d:{"product":"rice","Q1":"d","Q2":"e","Q3":"f"}`, row, row+1)
				checkFile(t, "table", title+"\n"+table, FormatCSV, want)
			}
		}
	}
	for _, c := range [][2]string{
		{"Acme,Sales,EUR,\n\nitem,2023,2024,2025\ntea,1,2,3", `4:{"item":"tea","2023":"1","2024":"2","2025":"3"}`},
		{"Sales, May\n\nname,city\nA,B", `4:{"name":"A","city":"B"}`},
		{"Year,2024\n\nname,price\nA,1", `4:{"name":"A","price":"1"}`},
		{"Customers\n\nemail\na@example.com", `4:{"email":"a@example.com"}`},
		{"\"Sales\n\nMay\",\n\na,b\n1,2", `4:{"a":"1","b":"2"}`},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}

func TestEmptyLineInATableDropsNoRecord(t *testing.T) {
	for _, c := range [][2]string{
		{"a,b\n\nu,v\nx,y", `3:{"a":"u","b":"v"}|4:{"a":"x","b":"y"}`},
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
