package http1

import (
	"net/http"
	"strings"
	"testing"
)

func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }

// TestValidValue puts every byte at every position of a word.
func TestValidValue(t *testing.T) {
	for _, filler := range []string{" ", "~", "\x80", "\xff", "\t"} {
		for position := range 19 {
			for c := range 256 {
				value := []byte(strings.Repeat(filler, 19))
				value[position] = byte(c)
				if got := ValidValue(string(value)); got == isControl(rune(c)) {
					t.Fatalf("%q: got %t", value, got)
				}
			}
		}
	}
}

func FuzzCutField(f *testing.F) {
	for _, line := range []string{"Host: a", "x-a-b:\tc ", "X-ABC:", "X--a: b", "x_y: z", "A : b", ": b", " A: b", "A", "A: b\rc", "A: 12345678\x00", "Ä: b", "1a-2b: c:d"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		wantName, wantValue, want := strings.Cut(line, ":")
		want = want && ValidName(wantName) && !strings.ContainsFunc(wantValue, isControl)
		name, value, ok := CutField(line)
		if ok != want || ok && (name != http.CanonicalHeaderKey(wantName) || value != strings.Trim(wantValue, " \t")) {
			t.Errorf("%q: got %q, %q, %t", line, name, value, ok)
		}
	})
}
