package process

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestSplit(t *testing.T) {
	for _, c := range []struct {
		command string
		words   []string
	}{
		{"", nil},
		{" \t\n ", nil},
		{"python index.py", []string{"python", "index.py"}},
		{"  node\t index.js  ", []string{"node", "index.js"}},
		{`sh -c 'cat; echo "done"'`, []string{"sh", "-c", `cat; echo "done"`}},
		{`a "b c" d`, []string{"a", "b c", "d"}},
		{`a"b c"d'e f'g`, []string{"ab cde fg"}},
		{`'' ""`, []string{"", ""}},
		{`a\ b \\ \" \'`, []string{"a b", `\`, `"`, `'`}},
		{`"\$ \" \\ \a \` + "`" + `"`, []string{`$ " \ \a ` + "`"}},
		{`'\a\'`, []string{`\a\`}},
		{"a\\\nb \\\n c", []string{"ab", "c"}},
		{"\"a\\\nb\nc\"", []string{"ab\nc"}},
		{"'a\\\nb'", []string{"a\\\nb"}},
		{"a '\n' b", []string{"a", "\n", "b"}},
		{"größe '日本' \xff", []string{"größe", "日本", "\xff"}},
		{`a#b c='d e'`, []string{"a#b", "c=d e"}},
	} {
		got, err := SplitCommand(c.command)
		if err != nil || !slices.Equal(got, c.words) {
			t.Errorf("%q: %q, %v, want %q", c.command, got, err, c.words)
		}
		// The shell splits it in the same way.
		out, err := exec.Command("sh", "-c", `printf '%s\0' `+strings.Trim(c.command, " \t\n")).Output()
		if err != nil {
			t.Fatal(err)
		}
		theirs := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
		if len(c.words) > 0 && !slices.Equal(theirs, c.words) {
			t.Errorf("%q: sh returns %q, want %q", c.command, theirs, c.words)
		}
	}
	// Nothing is expanded, and operators are text.
	got, err := SplitCommand(`$HOME * ~ a|b >c & ;#d $(x)`)
	if want := []string{"$HOME", "*", "~", "a|b", ">c", "&", ";#d", "$(x)"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}

func TestSplitErrors(t *testing.T) {
	for command, want := range map[string]error{
		`sh -c "exit 1`: errQuote,
		`it's`:          errQuote,
		`"a\"`:          errQuote,
		`"a\`:           errQuote,
		`a\`:            errBackslash,
		"a\x00b":        errNUL,
		"'\x00'":        errNUL,
		"\\\x00":        errNUL,
		"\"\\\x00\"":    errNUL,
	} {
		if words, err := SplitCommand(command); !errors.Is(err, want) || words != nil {
			t.Errorf("%q: %q, %v, want %v", command, words, err, want)
		}
	}
}

// Quoting the words of a command and splitting the result returns the same words.
func FuzzSplit(f *testing.F) {
	for _, seed := range []string{"a b", `a "b c" 'd e' f\ g`, "'", `\`, "\"\\\n\"", "\x00"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, command string) {
		words, err := SplitCommand(command)
		if err != nil {
			if words != nil {
				t.Fatalf("%q with %v", words, err)
			}
			return
		}
		var again []string
		for i, w := range words {
			if strings.ContainsRune(w, 0) {
				t.Fatalf("%q: word %d contains a NUL byte", command, i)
			}
			if i%2 == 0 {
				again = append(again, `'`+strings.ReplaceAll(w, `'`, `'\''`)+`'`)
			} else {
				again = append(again, `"`+strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`").Replace(w)+`"`)
			}
		}
		got, err := SplitCommand(strings.Join(again, "\t "))
		if err != nil || !slices.Equal(got, words) {
			t.Fatalf("%q: %q, then %q, %v", command, words, got, err)
		}
	})
}
