package stack

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

func TestPageFile(t *testing.T) {
	const html = "<script>`${name}`</script>\n<h1>Gleich zurück</h1>\n"
	dir := t.TempDir()
	reader := Reader{Path: write(t, filepath.Join(dir, "stack.yaml"), "functions:\n  shop:\n    page_file: wait.html\n"), Options: options(false)}
	for _, saved := range []string{html, inUTF16("\ufeff"+html, false)} {
		write(t, filepath.Join(dir, "wait.html"), saved)
		if file, err := reader.Read(); err != nil || file.Functions[0].Annotations[function.PageAnnotation] != html {
			t.Fatalf("%+v, %v", file, err)
		}
	}
	for saved, advice := range map[string]string{"": "it is empty", "zur\xfcck": "UTF-8", inUTF16("<p>", false): "UTF-8", strings.Repeat("x", 2<<20): "at most 64 KiB"} {
		write(t, filepath.Join(dir, "wait.html"), html)
		_, _ = reader.Read()
		write(t, filepath.Join(dir, "wait.html"), saved)
		if now, _ := reader.CurrentChecksum(); now == reader.LastReadChecksum() {
			t.Errorf("%.10q: the change is not noticed", saved)
		}
		if _, err := reader.Read(); err == nil || !strings.Contains(err.Error(), "stack.yaml:3") || !strings.Contains(err.Error(), advice) {
			t.Errorf("%.10q: got %v, want the line and %q", saved, err, advice)
		}
	}
}
