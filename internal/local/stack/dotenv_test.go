package stack

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// readDotenv returns the variables of a .env file, its errors and its warnings.
func readDotenv(text string) (values map[string]string, errs, warnings string) {
	p := &parser{file: &File{}, path: ".env", inEnvironmentFile: true}
	values = map[string]string{}
	for _, v := range p.parseEnvironmentFile(decodeText([]byte(text))) {
		values[v.name] = v.value
	}
	return values, strings.Join(p.errs, "\n"), strings.Join(p.file.Warnings, "\n")
}

func TestDotenvValues(t *testing.T) {
	const key = "-----BEGIN KEY-----\n\n# a\n b=\n-----END KEY-----\n"
	for written, want := range map[string]string{
		`"` + key + `"`:                  key,
		`'` + key + `' # it's a comment`: key,
		fmt.Sprintf("%q", key):           key,
		`"{\"a\": \"\\n\"}\t\${B}"`:      `{"a": "\n"}` + "\t${B}",
		`'C:\new\' # "`:                  `C:\new\`,
		`"C:\\new"`:                      `C:\new`,
		`C:\new`:                         `C:\new`,
		` "a # b" # c`:                   "a # b",
		`it's`:                           "it's",
		`'${B}'`:                         "${B}",
		`http://localhost:${PORT}`:       "http://localhost:${PORT}",
	} {
		plain := "A=" + written + "\nZ=ü\n"
		windows := strings.ReplaceAll(plain, "\n", "\r\n")
		for _, text := range []string{plain, windows, "\ufeff" + windows, inUTF16("\ufeff"+windows, false)} {
			got, errs, warnings := readDotenv(text)
			if !maps.Equal(got, map[string]string{"A": want, "Z": "ü"}) || errs+warnings != "" {
				t.Errorf("%q: got %q, want %q\n%s%s", text, got, want, errs, warnings)
			}
		}
	}
}

func TestDotenvMessages(t *testing.T) {
	for _, c := range []struct{ text, err, warning string }{
		{text: "A='1\n2'\nB=\"secret\nC=3\n", err: ".env:3: the quote is not closed"},
		{text: "A=\"secret\nB=\"2\"\n", err: ".env:1: text follows the closing quote"},
		{text: "A=BEGIN\nsecret\n", err: ".env:2: expected NAME=VALUE; put quotes around"},
		{text: `A="C:\temp\new"`, err: "put single quotes around"},
		{text: `A="C:\secret\"`, err: "put single quotes around"},
		{text: `A="secret\d"`, err: "put single quotes around"},
		{text: "A=1\n" + inUTF16("B=secret\r\n", false), err: ".env:2: the line has a NUL byte"},
		{text: "A=1\nB=secret\xe4", err: ".env:2: the text is not in UTF-8"},
		{text: inUTF16("A=secret", false), err: ".env:1: the line has a NUL byte"},
		{text: "A=1\nB=${A:-secret}", err: ".env:2: B: only $NAME and ${NAME} are replaced"},
		{text: "A=1\nB=\"${secret}\"", warning: ".env:2: B: the handler gets ${…} as text"},
		{text: "environment:\n  B: a${secret:-b}", warning: ".env:2: B: the handler gets ${…} as text"},
		{text: "environment:\n  B: '${A}'\n  fprocess: sh -c 'echo ${B}'"},
	} {
		_, errs, warnings := readDotenv(c.text)
		for got, want := range map[*string]string{&errs: c.err, &warnings: c.warning} {
			if !strings.Contains(*got, want) || (*got == "") != (want == "") || strings.Contains(*got, "secret") {
				t.Errorf("%q: got %q, want %q", c.text, *got, want)
			}
		}
	}
}

// releasedDotenvLine matches the lines that released versions read.
var releasedDotenvLine = regexp.MustCompile(`^(?:export\s+)?([\w.-]+)\s*=(?:\s*(?:"([^"\\]*)"|'([^']*)'|([^"'\s].*?)))??(?:\s+#.*)?$`)

// FuzzDotenv checks that those lines keep their values, and that any value can be written in double quotes.
func FuzzDotenv(f *testing.F) {
	for _, seed := range []string{"export a = b # c", "a= #b", "a=#b", `A:"`, "a=\rb", `a="b" # "c"`, "a='\\'", "a=\"b\nc\\", "a=b\u00a0 # c"} {
		f.Add(seed)
	}
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	f.Fuzz(func(t *testing.T, text string) {
		(&parser{file: &File{}}).parseDotenv(text)
		if strings.Contains(text, "\x00") {
			return
		}
		if _, value, rest, err := cutAssignment(`a="` + escape.Replace(text) + `"`); value.text != text || rest != "" || err != nil {
			t.Errorf("in quotes: got %q, the rest %q and %v", value.text, rest, err)
		}
		line, _, _ := strings.Cut(text, "\n")
		if match := releasedDotenvLine.FindStringSubmatch(strings.TrimSpace(line)); match != nil {
			if name, value, _, err := cutAssignment(text); name != match[1] || value.text != match[2]+match[3]+match[4] || err != nil {
				t.Errorf("got %s=%q and %v, want %q", name, value.text, err, match[1:])
			}
		}
	})
}

func TestDotenvReplacesEarlierVariables(t *testing.T) {
	for written, want := range map[string]string{
		`pg://$USER@db`: "pg://ada@db", `${USER}s`: "adas", `"$USER\n${USER}"`: "ada\nada", `"\\$USER"`: `\ada`, `$RAW`: `$USER\n`, `"$RAW"`: `$USER\n`,
		`'$USER ${USER}'`: "$USER ${USER}", `"\$USER"`: "$USER", `\$USER`: `\$USER`, `pa$$USER`: "pa$$USER", `pa$WORD1`: "pa$WORD1",
		`$USERS`: "$USERS", `$LATER`: "$LATER", `5$`: "5$", `:$PORT:${PORT}`: ":$PORT:${PORT}",
	} {
		got, errs, warnings := readDotenv("USER=ada\nPORT=1\nRAW='$USER\\n'\nA=" + written + "\nLATER=x")
		if got["A"] != want || errs+warnings != "" {
			t.Errorf("%s: got %q, want %q\n%s%s", written, got["A"], want, errs, warnings)
		}
	}
}

func TestDotenvVariablesCannotFillTheMemory(t *testing.T) {
	_, errs, _ := readDotenv("A=xx\n" + strings.Repeat("A=$A$A$A$A\n", 14))
	if !strings.Contains(errs, "its variables make the value") {
		t.Errorf("got %.200q", errs)
	}
}

func TestVariableThatNoProcessCanGetIsNamed(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux, whose limit this is")
	}
	dir := t.TempDir()
	write(t, filepath.Join(dir, ".env"), "A=1\nBIG="+strings.Repeat("x", 200_000))
	_, err := Read(write(t, filepath.Join(dir, "stack.yaml"), "functions: {f: {fprocess: cat, environment_file: [.env]}}"), options(false))
	if got := fmt.Sprint(err); !strings.Contains(got, ".env:2: BIG: ") || len(got) > 500 {
		t.Errorf("got %.500s", got)
	}
}
