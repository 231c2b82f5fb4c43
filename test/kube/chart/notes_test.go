package chart

import (
	"os"
	"strings"
	"testing"
)

// renderNotes returns the chart's notes as the value of an object: helm prints the notes
// themselves only with a cluster.
func renderNotes(t *testing.T, value string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(chartDir)); err != nil {
		t.Fatal(err)
	}
	write(t, dir+"/templates/notes.yaml", `notes: {{ include (print .Template.BasePath "/NOTES.txt") . | quote }}`)
	return helm(t, "template", "weir", dir, "--kube-version", "1.30.0", "--show-only", "templates/notes.yaml", "--set", value)
}

func TestURLsOfTheNotes(t *testing.T) {
	for value, want := range map[string]string{
		// Only root may forward the local port 80.
		"service.port=80":   `port-forward svc/weir 8080:80\n  curl localhost:8080/function/NAME\n`,
		"service.port=8080": `http://NAME.localhost:8080/.\n\n`,
		"namespaces={a,b}":  "Outside the namespace a, use NAME.NAMESPACE",
		"namespaces={*}":    "Outside the namespace of weir, use NAME.NAMESPACE",
	} {
		if notes := renderNotes(t, value); !strings.Contains(notes, want) {
			t.Errorf("%s: the notes lack %q: %s", value, want, notes)
		}
	}
}
