package main_test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// languagePath returns a PATH with the languages of templates.
func languagePath(t *testing.T) string {
	t.Helper()
	path := os.Getenv("PATH")
	for _, program := range []string{"python3", "node"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}
	// The python3 of a version manager may need the HOME of the user, which weir does not get here.
	if python, err := exec.Command("python3", "-c", "import sys; print(sys.executable)").Output(); err == nil {
		path = filepath.Dir(strings.TrimSpace(string(python))) + ":" + path
	}
	return path
}

// startUp starts `weir up` with a copy of testdata/up.
func startUp(t *testing.T) *program {
	t.Helper()
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+languagePath(t))
	if err := os.CopyFS(p.Dir, os.DirFS("testdata/up")); err != nil {
		t.Fatal(err)
	}
	p.Args = []string{"up"}
	p.Launch().Ready()
	return p
}

// waitResponse waits until a function responds with a text.
func (p *program) waitResponse(path, body, want string) {
	p.t.Helper()
	p.Until(path+" responds with "+want, func() bool {
		r, err := p.do(http.MethodPost, path, strings.NewReader(body))
		return err == nil && r.StatusCode == http.StatusOK && r.text == want
	})
}

// TestUp: functions of a faas-cli project run without a container engine. A change of a handler
// replaces the function, and a broken one does not.
//
//test:slow
func TestUp(t *testing.T) {
	t.Parallel()
	p := startUp(t)
	p.waitResponse("/function/greet", "", "hello one")
	p.waitResponse("/function/shout", "loud", "LOUD")

	p.request(http.MethodPost, "/function/greet", "fail").check(t, http.StatusInternalServerError)
	p.WaitLog("ValueError: no greeting")

	p.Write("greet/handler.py", "def handle(event, context):\n    return {'statusCode': 200, 'body': 'hello two'}\n")
	p.waitResponse("/function/greet", "", "hello two")

	p.Write("greet/handler.py", "def handle(:\n")
	p.WaitLog("SyntaxError")
	p.request(http.MethodPost, "/function/greet", "").check(t, http.StatusOK, "hello two")

	p.Write("shout/package.json", "{")
	p.WaitLog("shout | not built: package.json: ")
	p.request(http.MethodPost, "/function/shout", "still").check(t, http.StatusOK, "STILL")
}

// TestUpReadsStack: weir up uses directory, variables and environment files, follows their changes,
// and keeps its functions while the stack file is empty or invalid.
//
//test:slow
func TestUpReadsStack(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+os.Getenv("PATH"), "WHO=you")
	if err := os.Mkdir(filepath.Join(p.Dir, "public"), 0o700); err != nil {
		t.Fatal(err)
	}
	p.Write("public/file", "public")
	p.Write("env.yml", "environment: {version: 1.10}\n")
	const text = `functions:
  f:
    fprocess: sh -c 'printf "%s " ${WHO} ${version}; cat file'
    directory: public
    environment_file: [env.yml]
    labels: {weir/max: lots}
`
	p.Write("stack.yaml", text)
	p.Args = []string{"up"}
	p.Launch().Ready()
	p.waitResponse("/function/f", "", "you 1.10 public")
	p.WaitLog("stack.yaml:6: ")
	p.Write("env.yml", "environment: {version: 1.20}\n")
	p.waitResponse("/function/f", "", "you 1.20 public")
	p.Write("stack.yaml", "")
	p.WaitLog("the last version stays in use: stack.yaml: no functions")
	p.Write("stack.yaml", text+"    anotations: {}\n")
	p.WaitLog("the last version stays in use: stack.yaml:7: f.anotations")
	p.get("/function/f").check(t, http.StatusOK, "you 1.20 public")
}
