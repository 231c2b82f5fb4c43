package main_test

import (
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestUpBuiltInTemplates: the example of each template runs in a project without template/, and
// without a download.
//
//test:slow
func TestUpBuiltInTemplates(t *testing.T) {
	t.Parallel()
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+languagePath(t),
		"GOCACHE="+strings.TrimSpace(string(cache)), "GOPROXY=off",
		"CGO_ENABLED=0", "GOFLAGS=-trimpath") // as make build, or Go would compile all dependencies again
	examples, err := fs.Glob(os.DirFS(programtest.File("templates")), "*/function")
	if err != nil || len(examples) == 0 {
		t.Fatal(examples, err)
	}
	stack := "functions:\n"
	for _, example := range examples {
		name := filepath.Dir(example)
		if err := os.CopyFS(filepath.Join(p.Dir, name), os.DirFS(programtest.File("templates/"+example))); err != nil {
			t.Fatal(err)
		}
		stack += "  " + name + ": {lang: " + name + ", handler: ./" + name + "}\n"
	}
	p.Write("stack.yaml", stack)
	p.Args = []string{"up"}
	p.Launch().Ready()
	for _, example := range examples {
		name := filepath.Dir(example)
		if name == "static" {
			p.request(http.MethodGet, "/function/static/style.css", "").check(t, http.StatusOK)
		} else {
			p.request(http.MethodPost, "/function/"+name, "some text").check(t, http.StatusOK, "some text")
		}
	}
}
