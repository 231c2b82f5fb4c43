package build

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

//test:slow
func TestGoHandlerFindsItsStaticFiles(t *testing.T) {
	t.Setenv("GOPROXY", "off")
	handler := goHandler(`"path/filepath"`, `func() (all string) {
		for _, root := range []string{"static", "function/static"} {
			filepath.Walk(root, func(path string, _ os.FileInfo, _ error) error {
				text, _ := os.ReadFile(path)
				all += string(text)
				return nil
			})
		}
		return all }()`)
	for _, lang := range []string{"golang-http", "golang-inproc"} {
		t.Run(lang, func(t *testing.T) {
			sources := t.TempDir()
			write(t, sources, "stack.yaml", "functions:\n  site: {lang: "+lang+", handler: ./site}\n",
				"site/handler.go", handler, "site/static/pages/a.html", "page ")
			stack, output := buildProject(t, sources)
			dir := regexp.MustCompile(`directory: (.+)`).FindStringSubmatch(stack)
			if dir == nil {
				t.Fatalf("not built:\n%s", output)
			}
			cmd := exec.Command(filepath.Join(dir[1], "handler"))
			cmd.Dir = dir[1]
			if out, err := cmd.CombinedOutput(); string(out) != "page page " {
				t.Errorf("the handler prints %q, %v", out, err)
			}
		})
	}
}
