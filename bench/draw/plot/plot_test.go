package main

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	dir  = "../../../docs/backpressure"
	page = "../../../docs/internals/performance.md"
)

// generated returns the contents of all generated files by path.
func generated(t *testing.T) map[string][]byte {
	t.Helper()
	content, err := draw(dir)
	if err != nil {
		t.Fatal(err)
	}
	files, err := content.Files(dir, page)
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// The diagrams and the table in docs must be those of the data.
func TestDocument(t *testing.T) {
	for path, want := range generated(t) {
		got, err := os.ReadFile(path)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is out of date: run make plots (%v)", filepath.Base(path), err)
		}
	}
}

// Each diagram is valid XML, has the four systems in its legend, and is shown in the document.
func TestDiagrams(t *testing.T) {
	d, err := read(filepath.Join(dir, "sweep.csv"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for path, diagram := range generated(t) {
		if filepath.Ext(path) != ".svg" {
			continue
		}
		decoder, words := xml.NewDecoder(bytes.NewReader(diagram)), ""
		for {
			token, err := decoder.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			if chars, ok := token.(xml.CharData); ok {
				words += string(chars)
			}
		}
		for _, s := range d.systems[:drawnSystems] {
			if strings.Count(words, s.name+"\n") != 1 {
				t.Errorf("%s: %q is not in its legend", path, s.name)
			}
		}
		if !bytes.Contains(text, []byte("backpressure/"+filepath.Base(path))) {
			t.Errorf("the document does not show %s", path)
		}
		if bytes.Contains(diagram, []byte("NaN")) || bytes.Contains(diagram, []byte("Inf")) {
			t.Errorf("%s has invalid points", path)
		}
	}
}

func TestReadInvalidData(t *testing.T) {
	good, err := os.ReadFile(filepath.Join(dir, "sweep.csv"))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"empty":          "",
		"only comments":  "# a\n",
		"no rows":        "system,load\n",
		"missing column": strings.Replace(string(good), "accepted p99", "p", 1),
		"invalid number": string(good) + strings.Replace(lastLine(string(good)), ",0.", ",x.", 1),
		"short row":      string(good) + "a,b\n",
	} {
		path := filepath.Join(t.TempDir(), "sweep.csv")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := read(path); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func lastLine(text string) string {
	lines := strings.SplitAfter(strings.TrimSuffix(text, "\n"), "\n")
	return lines[len(lines)-1] + "\n"
}
