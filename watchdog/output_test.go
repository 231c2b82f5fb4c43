package watchdog

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf8"
)

func FuzzHandlerOutputBecomesJSON(f *testing.F) {
	for _, seed := range []string{"", "\n", "text", `{"a":1}`, "{}\r\n[]\n42\nnull\n{\n", "{\"a\":\"\xff\"}", "\x00\x1b[1m", "{}{}"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		var out bytes.Buffer
		w := &logOutput{log: newLogger(&out, "json")}
		w.lineWriter("stdout", &out).Write(in)
		lines := bytes.Count(in, []byte("\n"))
		if len(in) > 0 && in[len(in)-1] != '\n' {
			lines++
		}
		if got := bytes.Count(out.Bytes(), []byte("\n")); got != lines {
			t.Errorf("%d lines, want %d", got, lines)
		}
		for line := range bytes.Lines(out.Bytes()) {
			var fields map[string]json.RawMessage
			if err := json.Unmarshal(line, &fields); err != nil || fields == nil || !utf8.Valid(line) {
				t.Errorf("%q is no JSON object: %v", line, err)
			}
		}
	})
}
