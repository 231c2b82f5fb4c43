package containers_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// goHandler has a module path of its own, a second package and a replacement.
var goHandler = map[string]string{
	"go.mod":         "module example.com/hello\n\ngo 1.22\n\nrequire example.com/words v1.0.0\n\nreplace example.com/words => ./words\n",
	"words/go.mod":   "module example.com/words\n\ngo 1.22\n",
	"words/words.go": "package words\n\nconst Hello = \"Hello\"\n",
	"text/text.go":   "package text\n\nimport \"example.com/words\"\n\nconst Text = words.Hello\n",
	"handler.go": `package function

import ("net/http"; "example.com/hello/text")

func Handle(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(text.Text)) }
`,
}

// Each template builds as an image, and its function responds.
func TestTemplates(t *testing.T) {
	useEmptyStore(t)
	run(t, "make", "image")
	podman(t, "import", "--change", "ENV PATH=/usr/bin", os.Getenv("CONTAINERS_NODE_BASE"), "localhost/node")
	handlers := map[string]map[string]string{
		"golang-http": goHandler, "golang-inproc": goHandler,
		"node":           {"package.json": `{"type": "module"}`, "handler.js": `const text = await "Hello"; export default () => text`},
		"bash-streaming": {"handler.sh": "#!/usr/bin/env python3\nprint('Hello')\n"},
	}
	templates, err := os.ReadDir(programtest.File("templates"))
	if err != nil {
		t.Fatal(err)
	}
	for _, template := range templates {
		name := template.Name()
		t.Run(name, func(t *testing.T) {
			context := t.TempDir()
			if err := os.CopyFS(context, os.DirFS(programtest.File("templates/"+name))); err != nil {
				t.Fatal(err)
			}
			for file, text := range handlers[name] {
				path := filepath.Join(context, "function", file)
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				writeFile(t, path, text)
			}
			base := "docker.io/library/python:3.13-slim"
			switch name {
			case "node":
				base = "localhost/node"
			case "dockerfile":
				context = filepath.Join(context, "function")
			case "golang-inproc": // as docs/reference/stack.md says, but with the changes that are not committed
				run(t, "sh", "-c", `mkdir "$0" && git ls-files -z --cached --others --exclude-standard | tar -c --null -T - --ignore-failed-read | tar -x -C "$0"`, filepath.Join(context, "weir"))
				run(t, "go", "mod", "edit", "-replace", "github.com/weir-run/weir=./weir", filepath.Join(context, "go.mod"))
				run(t, "cp", "go.sum", context) // the checksum database cannot be reached
			}
			output(t, exec.Command("sh", "-c", `podman build `+os.Getenv("IMAGE_FLAGS")+` "$@"`, "sh", "--tag=localhost/"+name,
				"--build-arg=GO_IMAGE=localhost/go", "--build-arg=BASE_IMAGE="+base, context))
			startContainer(t, "--tmpfs=/tmp", "--publish=127.0.0.1:8080:8080", "localhost/"+name)
			waitStatus(t, function+"/_/ready", 200)
			r := get(function)
			if name == "dockerfile" {
				r = read(client.Post(function, "", strings.NewReader("Hello")))
			}
			if r.status != 200 || !strings.Contains(r.body, "Hello") {
				t.Errorf("%d %.200q, want Hello", r.status, r.body)
			}
		})
	}
}
