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

//test:slow
//test:simulation
func TestTableBelowATitleIsReadRightOrRefused(t *testing.T) {
	titles := []string{
		"Report,South,Final,Public,", "Sales", "Sales report", "Customers,", "Sales,,,", "Acme,Sales,EUR,", "Acme,Sales,EUR", "Sales, May", "Sales; May", "Year,2024", "Year,2024,",
		`"Best" films`, `"Sales, May"`, "Acme\nSales", "Acme, Inc.\nSales, May", "Acme\n\nSales,May,", "Acme,Sales,EUR,\nMay",
	}
	tables := []string{
		"name,city\nAl,Rome\nBo,Oslo", "name, city\nAl, Rome\nBo, Oslo", "a,b,c\n1,2,3\n4,5,6", "a,b,\n1,2,3\n4,5,6", "a,b\n1,2", ",a,b\n1,2,3\n4,5,6",
		"item,Q1,Q2,Q3\ntea,a,b,c\njam,d,e,f", "item,2023,2024,2025\ntea,1,2,3\njam,4,5,6", "a,b,c\n\nU,V,W\nX,Y,Z", "a,b,c\nU,V\nX,Y",
		"city,2020,2021,2022,2023\nRome,1500,1600,1700,1800\nOslo,5,6,7,8",
	}
	for _, title := range titles {
		for _, table := range tables {
			for separator := range strings.SplitSeq(separators, "") {
				table := strings.ReplaceAll(table, ",", separator)
				input := title + "\n\n" + table
				want, _ := readInRun(Config{HeaderLine: strings.Count(title, "\n") + 3}, input)
				if got, messages := readInRun(Config{}, input); got != want && !isRefusedWithFlag(got, messages) {
					t.Errorf("%q: got %s and %.70q, want %s", input, got, messages, want)
				}
			}
		}
	}
}

func isRefusedWithFlag(records string, messages []string) bool {
	return records == "error" && strings.Contains(messages[len(messages)-1], "--header-line")
}

func TestHeaderInDoubtIsRefused(t *testing.T) {
	for input, want := range map[string]string{
		"Report,South,Final,Public,\n\ncity,2020,2021,2022,2023\nRome,2001,2002,2003,2004": "--header-line 3",
		"Report,South,Final,\n,,,\nsize,10,20,30\ntea,1,2,3":                               "--header-line 3",
		"Report,South,Final\n\ncity,2020,2021\nRome,1500,1600":                             "--header-line 3",
		"Company,Acme,\nYear,2024,\nname,city,team\nAl,Rome,x\nBo,Oslo,y":                  "--header-line 3",
		"Company,Acme\nPlace,Rome\n\nname,price\nAl,1\nBo,2":                               "--header-line 4",
		"Sales,May\n\nname,city\nAl,Rome\nBo,Oslo":                                         "--header-line 3",
		"Sales report\n\nname\nAl\nBo":                                                     "--header-line 3",
		"Customers,\nname,email\nAl,x\nBo,y":                                               "--header-line 2",
		"address\nMain St, Rome\n5 Elm St, Oslo\n7 Oak St, Bern":                           "--header-line 1",
		"item,price\n\nTea,free\nJam,3":                                                    "--header-line 1",
		"my tags\na;b;c\nd;e\nf;g;h":                                                       "--header-line 1",
		"text\ngood\n\nx|y\nbad\nfine":                                                     "--header-line",
		"# exported\n# by tool, v2\nid,name,x\n1,a,b\n2,b,c":                               "--header-line 3",
		"Department,Sales\n\nName,Email\nAda,ada@x.org\nBob,bob@x.org":                     "--header-line 3",
		"Company,Acme\nname,price\nAl,1\nBo,2":                                             "--header-line 2",
		"Acme,Sales,Confidential\nName,Price\nAl,1\nBo,2":                                  "--header-line 2",
		"Sales\n\nurl\nhttp://a/b\nhttp://c/d":                                             "--header-line 3",
		"2024-01-01,12.5\n2024-01-02,13.5":                                                 "--columns",
		"2024-01-01,Rome\n2024-01-02,Oslo":                                                 "--columns",
		"1.0e+00,2.5e-01\n2.0e+00,3.5e-01":                                                 "--columns",
		"+49 30 1234\n+49 40 5678":                                                         "--columns",
		"-.5,-.6\n.1,-.2":                                                                  "--columns",
		"1,Al\n2,Bo":                                                                       "--columns",
	} {
		checkFile(t, "table", input, FormatCSV, "!"+want)
	}
}

func TestTitleMayHaveSeveralParts(t *testing.T) {
	const table = `"Data Source","World Development Indicators",

"Last Updated Date","2024-06-28",

"Country Name","Country Code","Indicator Name","1960",
"Aruba","ABW","Population","54608",`
	checkFile(t, "table", table, FormatCSV, `6:{"Country Name":"Aruba","Country Code":"ABW","Indicator Name":"Population","1960":"54608"}`)
}

func TestHeaderMayNameOnlyItsLastColumn(t *testing.T) {
	checkFile(t, "table", ",,total\nAda,Rome,1\nBob,Oslo,2", FormatCSV,
		`2:{"column1":"Ada","column2":"Rome","total":"1"}|3:{"column1":"Bob","column2":"Oslo","total":"2"}`)
}

func TestEmptyLineInATableDropsNoRecord(t *testing.T) {
	for _, c := range [][2]string{
		{"First name,Last name\n\nAda,Byron\nAl,Turing", `3:{"First name":"Ada","Last name":"Byron"}|4:{"First name":"Al","Last name":"Turing"}`},
		{"a,b\nAda,1\n\nCy,n/a\nDi,4", `2:{"a":"Ada","b":"1"}|4:{"a":"Cy","b":"n/a"}|5:{"a":"Di","b":"4"}`},
		{"a,b,c\ncat,Katze,\ndog,Hund,\n,,\nred,rot,\nsun,Sonne,",
			`2:{"a":"cat","b":"Katze","c":""}|3:{"a":"dog","b":"Hund","c":""}|5:{"a":"red","b":"rot","c":""}|6:{"a":"sun","b":"Sonne","c":""}`},
		{"text,label\n\nWorth 5 stars for me,good\nBroke,bad", `3:{"text":"Worth 5 stars for me","label":"good"}|4:{"text":"Broke","label":"bad"}`},
		{"url\nhttp://a/b?x=1,2\nhttp://c/d", `2:{"url":"http://a/b?x=1,2"}|3:{"url":"http://c/d"}`},
		{"name,city,\nAl,Rome,call\nBo,Oslo,mail", `2:{"name":"Al","city":"Rome","column3":"call"}|3:{"name":"Bo","city":"Oslo","column3":"mail"}`},
		{"Name,Q1\n\nAl,yes\nBo,no", `3:{"Name":"Al","Q1":"yes"}|4:{"Name":"Bo","Q1":"no"}`},
		{"Item,Price\nTea,free\nJam,3", `2:{"Item":"Tea","Price":"free"}|3:{"Item":"Jam","Price":"3"}`},
		{"A,B,C\nCard,open,\nMug,5,", `2:{"A":"Card","B":"open","C":""}|3:{"A":"Mug","B":"5","C":""}`},
		{"Name,Sales 2023\nAcme,unknown\nBeta,120", `2:{"Name":"Acme","Sales 2023":"unknown"}|3:{"Name":"Beta","Sales 2023":"120"}`},
		{"md5,path\n3fa9,x\n77b1,y", `2:{"md5":"3fa9","path":"x"}|3:{"md5":"77b1","path":"y"}`},
		{"a,b\n\nu,v\nx,y", `3:{"a":"u","b":"v"}|4:{"a":"x","b":"y"}`},
		{"name,city,\n\nAl,Rome\nBo,Oslo", `3:{"name":"Al","city":"Rome"}|4:{"name":"Bo","city":"Oslo"}`},
		{"url\n\nexample.com\na.org/x", `3:{"url":"example.com"}|4:{"url":"a.org/x"}`},
		{"name, city\r\r\nAl,Rome\r\r\nBo,Oslo", `3:{"name":"Al","city":"Rome"}|5:{"name":"Bo","city":"Oslo"}`},
		{"a,b,c\n\nu,v\n\nx,y", `3:{"a":"u","b":"v","c":""}|5:{"a":"x","b":"y","c":""}`},
		{"a,b,\n\nu,v,w\n\nx,y,\n\nq,r,", `3:{"a":"u","b":"v","column3":"w"}|5:{"a":"x","b":"y"}|7:{"a":"q","b":"r"}`},
		{"a,b,c,\n\nA1,u,v,w\nB2,x,y,z", `3:{"a":"A1","b":"u","c":"v","column4":"w"}|4:{"a":"B2","b":"x","c":"y","column4":"z"}`},
		{"a,b,c,\n\n1,u,v,w\n2,x,y,z", `3:{"a":"1","b":"u","c":"v","column4":"w"}|4:{"a":"2","b":"x","c":"y","column4":"z"}`},
		{"a\tb\tc\t\n\t\t\t\nA1\tu\tv\tw\nB2\tx\ty\tz", `3:{"a":"A1","b":"u","c":"v","column4":"w"}|4:{"a":"B2","b":"x","c":"y","column4":"z"}`},
		{"a,b\n1,\n\na,b\n3,4", `2:{"a":"1","b":""}|5:{"a":"3","b":"4"}`},
		{"a,b,\n\n1,2,3\n4,5,6", `3:{"a":"1","b":"2","column3":"3"}|4:{"a":"4","b":"5","column3":"6"}`},
		{"a,b,c,\r\r\nx,1,2,3\r\r\ny,4,5,6", `3:{"a":"x","b":"1","c":"2","column4":"3"}|5:{"a":"y","b":"4","c":"5","column4":"6"}`},
		{"text\n\"x\n\na,b\n1,2\"", `2:{"text":"x\n\na,b\n1,2"}`},
	} {
		checkFile(t, "table", c[0], FormatCSV, c[1])
	}
}
