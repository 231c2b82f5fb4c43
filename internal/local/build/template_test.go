package build

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// The project's template is used even if it is broken: the built-in one would hide that.
func TestProjectTemplateComesFirst(t *testing.T) {
	for want, files := range map[string][]string{
		"sh ./own.sh":  {"template/static/template.yml", "fprocess: sh ./own.sh\n", "template/static/Dockerfile", shellDockerfile},
		"template.yml": {"template/static/Dockerfile", shellDockerfile},
	} {
		sources := t.TempDir()
		write(t, sources, append(files, "stack.yaml", "functions:\n  hello: {lang: static, handler: ./hello}\n", "hello/index.html", "")...)
		if stack, output := buildProject(t, sources); !strings.Contains(stack+output, want) || strings.Contains(output, "built-in") {
			t.Errorf("want %q:\n%s\n%s", want, stack, output)
		}
	}
}

func TestProjectOfFaasCLILearnsOfTheOriginalTemplate(t *testing.T) {
	sources := t.TempDir()
	write(t, sources, "stack.yaml", "provider: {name: openfaas}\nfunctions:\n  hello: {lang: bash-streaming, handler: ./hello}\n", "hello/handler.sh", "")
	if _, output := buildProject(t, sources); !strings.Contains(output, "`faas-cli template store pull bash-streaming`") {
		t.Errorf("output: %s", output)
	}
}

func TestBuiltInTemplate(t *testing.T) {
	for _, c := range []struct{ lang, file, text, want string }{
		{"static", "index.html", "", "built-in template static\n"},
		{"bash-streaming", "handler.sh", "", "built-in template bash-streaming\n"},
		{"dockerfile", "Dockerfile", shellDockerfile, "sh ./index.sh"}, // not the cat of template.yml
		// The example must not take the place of a handler with the wrong name.
		{"bash-streaming", "main.sh", "", "not built: ./hello has no handler.sh"},
		{"python3-http", "app.py", "", "not built: ./hello has no handler.py"},
		{"python", "handler.py", "", "built-in templates: bash-streaming, dockerfile, golang-http, golang-inproc, node, python3-http, static"},
	} {
		sources := t.TempDir()
		write(t, sources, "stack.yaml", "functions:\n  hello: {lang: "+c.lang+", handler: ./hello}\n", "hello/"+c.file, c.text)
		if stack, output := buildProject(t, sources); !strings.Contains(stack+output, c.want) {
			t.Errorf("%s with %s: want %q:\n%s\n%s", c.lang, c.file, c.want, stack, output)
		}
		if _, err := os.Stat(filepath.Join(sources, "template")); err == nil {
			t.Errorf("%s: the build has written to the project", c.lang)
		}
	}
}

// faas-cli needs a copy of the template in the project.
//
//test:slow
func TestCopyOfInprocTemplate(t *testing.T) {
	t.Setenv("GOPROXY", "off")
	sources := t.TempDir()
	if err := os.CopyFS(filepath.Join(sources, "template"), os.DirFS(programtest.File("templates"))); err != nil {
		t.Fatal(err)
	}
	write(t, sources, "stack.yaml", "functions:\n  hello: {lang: golang-inproc, handler: ./template/golang-inproc/function}\n")
	if stack, output := buildProject(t, sources); output != "" || !strings.Contains(stack, "./handler") {
		t.Errorf("%s\n%s", stack, output)
	}
}

// A stack file that says where its template comes from means that one, not the built-in one of the same name.
func TestTemplateOfAnotherSource(t *testing.T) {
	for listed, want := range map[string]string{
		"{name: bash-streaming}": "not built: template bash-streaming not found",
		"{name: bash-streaming, source: https://example.com/templates}":    "run `faas-cli template pull stack`",
		"{name: bash-streaming, source: https://github.com/weir-run/weir}": "sh ./index.sh",
		"{name: node}": "sh ./index.sh",
	} {
		sources := t.TempDir()
		write(t, sources, "hello/handler.sh", "",
			"stack.yaml", "functions:\n  hello: {lang: bash-streaming, handler: ./hello}\nconfiguration: {templates: ["+listed+"]}\n")
		if stack, output := buildProject(t, sources); !strings.Contains(stack+output, want) {
			t.Errorf("%s: want %q:\n%s\n%s", listed, want, stack, output)
		}
	}
}
