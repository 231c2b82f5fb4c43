package mask

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

func numberedLines(format string, n int) (text string) {
	for i := range n {
		text += fmt.Sprintf(format+"\n", i)
	}
	return text
}

func TestExcerpt(t *testing.T) {
	const size = 500
	for name, c := range map[string]struct{ output, begins, ends string }{
		"colors":       {output: "\x1b[31mfailed\x1b[0m\n", begins: "failed", ends: "failed"},
		"indentation":  {output: "Traceback:\n  File a\n    call()\n", begins: "Traceback:\n  File a\n    call()"},
		"a secret":     {output: "no postgres://shop:word@db/shop", begins: "no postgres://shop:…@db/shop"},
		"a cut secret": {output: strings.Repeat(".", 380) + " a://shop:word-word-word@db", ends: " a://shop:…@db"},
		"a long line":  {output: "x" + strings.Repeat("ä", 900) + "\nlast", begins: "xää", ends: "ä[...]\nlast"},
		"repetitions":  {output: strings.Repeat("no such file\n", 900), begins: "no such file [900 times]"},
		"many lines":   {output: numberedLines("line number %d", 900), begins: "[...]\nline number 8", ends: "line number 899"},
		"a deep stack": {output: "Error: no URL\n" + numberedLines("    at f%d (a.js)", 200), begins: "Error: no URL\n    at f0", ends: "f199 (a.js)"},
	} {
		got := Excerpt(c.output, size)
		if !strings.HasPrefix(got, c.begins) || !strings.HasSuffix(got, c.ends) {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func FuzzExcerpt(f *testing.F) {
	f.Add("Error\n    at f (a.js)\n\x1b[31m\xff" + strings.Repeat("ä\n\n", 90))
	f.Fuzz(func(t *testing.T, output string) {
		const size = 100
		if got := Excerpt(output, size); len(got) > size+len(omission)+1 || !utf8.ValidString(got) || strings.ContainsAny(got, "\x1b\r\x00") {
			t.Errorf("%q becomes %q", output, got)
		}
	})
}
