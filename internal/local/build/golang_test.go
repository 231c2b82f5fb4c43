package build

import (
	"bytes"
	"context"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// goHandler returns a handler that prints an expression at its start, and exits.
func goHandler(imports, expression string) string {
	return "package function\n\nimport (\n\"net/http\"\n\"os\"\n" + imports + "\n)\n\n" +
		"func init() { os.Stdout.WriteString(" + expression + "); os.Exit(0) }\n\nfunc Handle(http.ResponseWriter, *http.Request) {}\n"
}

// A handler of a built-in template builds as it does in its own directory, and else as the module handler/function.
//
//test:slow
func TestGoHandlerModules(t *testing.T) {
	t.Setenv("GOPROXY", "off")
	const (
		own, rates = "module example.com/tax\n\ngo 1.22\n", "module example.com/rates\n\ngo 1.22\n"
		require    = "require example.com/rates v1.0.0\n"
		full       = "package rates\n\nconst Full = \"ok\"\n"
		fallback   = "it was built as the module handler/function"
	)
	usesRates, plain := goHandler(`"example.com/rates"`, "rates.Full"), goHandler("", `"ok"`)
	for name, c := range map[string]struct {
		files   []string
		message string
	}{
		"packages and replace": {files: []string{"go.mod", own + require + "replace example.com/rates => ./rates\n", "rates/go.mod", rates, "rates/rates.go", full,
			"internal/sub/sub.go", "package sub\n\nimport \"example.com/rates\"\n\nconst Full = rates.Full\n",
			"handler.go", goHandler(`"example.com/tax/internal/sub"`, "sub.Full")}},
		"vendor": {files: []string{"go.mod", own + require, "handler.go", usesRates, "vendor/example.com/rates/rates.go", full,
			"vendor/modules.txt", "# example.com/rates v1.0.0\n## explicit; go 1.22\nexample.com/rates\n"}},
		"workspace": {files: []string{"go.mod", own, "go.work", "go 1.22\n\nuse (\n.\n./rates\n)\n", "rates/go.mod", rates, "rates/rates.go", full, "handler.go", usesRates}},
		"no go.mod": {files: []string{"rates/rates.go", full, "handler.go", goHandler(`"handler/function/rates"`, "rates.Full")}},
		"Go 1.26":   {files: []string{"go.mod", "module handler/function\n\ngo 1.26\n", "handler.go", plain}},
		// With the defaults of Go 1.16, a pattern could have no method.
		"old Go": {files: []string{"go.mod", "module handler/function\n\ngo 1.16\n", "handler.go", goHandler(`"net/http/httptest"`, `func() string {
			mux := http.NewServeMux()
			mux.HandleFunc("GET /", Handle)
			_, pattern := mux.Handler(httptest.NewRequest("GET", "/", nil))
			return map[string]string{"GET /": "ok"}[pattern] }()`)}},
		"other path than its imports": {[]string{"go.mod", own, "rates/rates.go", full, "handler.go", goHandler(`"handler/function/rates"`, "rates.Full")}, fallback},
		"the same, with a replace":    {files: []string{"go.mod", own + "replace example.com/unused => ./unused\n", "rates/rates.go", full, "handler.go", goHandler(`"handler/function/rates"`, "rates.Full")}},
		"workspace of the project":    {[]string{"go.mod", own, "go.work", "go 1.22\n\nuse (\n.\n../other\n)\n", "handler.go", plain}, fallback},
		"missing replacement":         {[]string{"go.mod", own + require + "replace example.com/rates => ../rates\n", "handler.go", usesRates}, "replacement directory ../rates does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			sources, target := t.TempDir(), t.TempDir()
			write(t, sources, "stack.yaml", "functions:\n  tax: {lang: golang-http, handler: ./tax}\n")
			write(t, filepath.Join(sources, "tax"), c.files...)
			var output strings.Builder
			p, err := New(Config{Stack: filepath.Join(sources, "stack.yaml"), Dir: target, Output: &output})
			if err != nil {
				t.Fatal(err)
			}
			if err := p.Build(context.Background()); err != nil {
				t.Fatal(err)
			}
			_, messages, _ := strings.Cut(output.String(), "\n") // after the name of the template
			programs, _ := filepath.Glob(filepath.Join(target, "tax", "build-*", "handler"))
			builds := c.message == "" || c.message == fallback
			if !strings.Contains(messages, c.message) || c.message == "" && messages != "" || (len(programs) == 1) != builds {
				t.Fatalf("programs %q, want the message %q:\n%s", programs, c.message, messages)
			}
			if !builds {
				return
			}
			if out, err := exec.Command(programs[0]).CombinedOutput(); string(out) != "ok" {
				t.Errorf("the handler prints %q, %v", out, err)
			}
		})
	}
}

func TestGoTemplatesBuildAlike(t *testing.T) {
	first, err := fs.ReadFile(BuiltInTemplates(), "golang-http/buildhandler.go")
	second, _ := fs.ReadFile(BuiltInTemplates(), "golang-inproc/buildhandler.go")
	if err != nil || !bytes.Equal(first, second) {
		t.Errorf("golang-http and golang-inproc need the same buildhandler.go (%v)", err)
	}
}
