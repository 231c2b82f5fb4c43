// Package install_test tests the programs as `go install` creates them. The module comes from a Git
// repository with the files of this checkout, and its dependencies from the module cache.
package install_test

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const module, tag = "github.com/weir-run/weir", "v0.987.0"

// command runs a program that must succeed, and returns its standard output.
func command(t *testing.T, dir string, env []string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// publish commits the checkout to a new repository, with the tag and a commit after it. It returns that
// commit, and the variables with which Go fetches the module from there into a cache of its own.
func publish(t *testing.T) (commit string, env []string) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	repository := t.TempDir()
	env = []string{
		"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_ALLOW_PROTOCOL=file", "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
		"GOPRIVATE=" + module, "GONOPROXY=" + module, "GOSUMDB=off", "GOMODCACHE=" + t.TempDir(),
		"GOPROXY=file://" + command(t, "", nil, "go", "env", "GOMODCACHE") + "/cache/download",
		// With the flags of make build, the dependencies are in the build cache already.
		"GOFLAGS=-modcacherw -trimpath", "CGO_ENABLED=0",
	}
	git := func(args ...string) string {
		return command(t, programtest.File("."), env, append([]string{"git", "--git-dir", repository, "--work-tree", ".",
			"-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
	}
	command(t, repository, env, "git", "init", "--bare")
	git("add", "--all")
	git("commit", "-m", "release")
	git("tag", tag)
	git("commit", "--allow-empty", "-m", "later")
	return git("rev-parse", "HEAD")[:12], env
}

// TestModule: the zip that Go makes of the module has everything that the programs are built from.
func TestModule(t *testing.T) {
	t.Parallel()
	_, env := publish(t)
	var download struct{ Dir string }
	if err := json.Unmarshal([]byte(command(t, t.TempDir(), env, "go", "mod", "download", "-json", module+"@"+tag)), &download); err != nil {
		t.Fatal(err)
	}
	var goMod struct{ Replace, Exclude []any }
	if err := json.Unmarshal([]byte(command(t, download.Dir, nil, "go", "mod", "edit", "-json")), &goMod); err != nil {
		t.Fatal(err)
	}
	if len(goMod.Replace)+len(goMod.Exclude) > 0 {
		t.Errorf("go install rejects a go.mod with replace or exclude: %+v", goMod)
	}
	list := func(dir string, args ...string) string {
		return command(t, dir, []string{"GOPROXY=off"}, slices.Concat([]string{"go", "list"}, args, []string{"./cmd/..."})...)
	}
	if got, want := list(download.Dir, "-f", `{{if eq .Name "main"}}{{.ImportPath}}{{end}}`), module+"/cmd/fwatchdog\n"+module+"/cmd/weir"; got != want {
		t.Errorf("the programs are\n%s\nwant\n%s", got, want)
	}
	files := []string{"-deps", "-f", `{{if and .Module .Module.Main}}{{.ImportPath}} {{.GoFiles}} {{.EmbedFiles}}{{end}}`}
	if got, want := list(download.Dir, files...), list(programtest.File("."), files...); got != want {
		t.Errorf("the module has the files\n%s\nbut the checkout\n%s", got, want)
	}
}

// TestGoInstall does what a new user does.
func TestGoInstall(t *testing.T) {
	programtest.SkipUnlessSoak(t)
	commit, env := publish(t)
	install := func(args ...string) (bin string) {
		bin = t.TempDir()
		command(t, t.TempDir(), append(env, "GOBIN="+bin), append([]string{"go", "install"}, args...)...)
		return bin
	}
	expect := func(program string, want string, args ...string) {
		t.Helper()
		if output, _ := runProgram(t, program, nil, args...); !strings.Contains(output, want) {
			t.Errorf("%s %s: want %q in:\n%s", filepath.Base(program), args, want, output)
		}
	}
	var bin string
	for _, c := range []struct{ query, want string }{
		{commit, "-" + commit + "\tSHA: " + commit + "\n"},
		{"latest", "Version: " + tag + "\t"},
	} {
		bin = install(module + "/cmd/...@" + c.query)
		expect(bin+"/weir", c.want, "version")
		expect(bin+"/fwatchdog", c.want, "-version")
	}
	advice := "go install " + module + "/cmd/...@" + tag
	expect(install(module+"@"+tag)+"/weir", advice, "up")

	// A handler that imports weir gets the version of the program.
	w := startInproc(t, link(t, bin+"/weir", "weir"), env...)
	if got := get(t, w); got != tag+" " {
		t.Errorf("the handler has weir %q, want %s", got, tag)
	}

	// The template itself builds with the module, as in its Dockerfile.
	context := t.TempDir()
	if err := os.CopyFS(context, os.DirFS(programtest.File("templates/golang-inproc"))); err != nil {
		t.Fatal(err)
	}
	command(t, context, env, "go", "mod", "edit", "-require", module+"@"+tag)
	command(t, context, env, "go", "run", "buildhandler.go", "handler")

	if err := os.Remove(bin + "/fwatchdog"); err != nil {
		t.Fatal(err)
	}
	if output := withoutFwatchdog(t, bin+"/weir"); !strings.Contains(output, advice) {
		t.Errorf("without fwatchdog: want %q in:\n%s", advice, output)
	}
}

// TestInprocInCheckout: a handler that imports weir gets the source of the checkout that weir runs from.
func TestInprocInCheckout(t *testing.T) {
	t.Parallel()
	// As make build creates it, in a checkout with other files than this one.
	checkout := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum", "health"} {
		if err := os.Symlink(programtest.File(name), filepath.Join(checkout, name)); err != nil {
			t.Fatal(err)
		}
	}
	bin := filepath.Join(checkout, "bin")
	copyProgram(t, programtest.BuildWeir(t), bin)
	copyProgram(t, programtest.BuildFwatchdog(t), bin)
	w := startInproc(t, bin+"/weir", "GOPROXY=off", "GOMODCACHE="+command(t, "", nil, "go", "env", "GOMODCACHE"),
		"CGO_ENABLED=0", "GOFLAGS=-trimpath") // as make build, or Go would compile all dependencies again
	if got := get(t, w); !strings.HasSuffix(got, "/"+filepath.Base(checkout)) {
		t.Errorf("the handler has weir %q, want that in %s", got, checkout)
	}
}

// inprocHandler responds with the version of weir that it contains, and with what replaces it.
const inprocHandler = `package function

import (
	"cmp"
	"fmt"
	"net/http"
	"runtime/debug"

	_ "github.com/weir-run/weir/health"
)

func Handle(w http.ResponseWriter, r *http.Request) {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == "github.com/weir-run/weir" {
			fmt.Fprint(w, m.Version, " ", cmp.Or(m.Replace, &debug.Module{}).Path)
		}
	}
}
`

// startInproc starts `weir up` in a project that has only a stack file and inprocHandler.
func startInproc(t *testing.T, weir string, env ...string) *programtest.Weir {
	t.Helper()
	w := programtest.NewWeir(t, append(env, "PATH="+os.Getenv("PATH"), "GOCACHE="+command(t, "", nil, "go", "env", "GOCACHE"))...)
	w.Binary, w.Args = weir, []string{"up"}
	w.Write("stack.yaml", "functions:\n  hello: {lang: golang-inproc, handler: ./hello}\n")
	w.Write("hello/handler.go", inprocHandler)
	w.Launch().Ready()
	return w
}

// get returns the response of the function hello.
func get(t *testing.T, w *programtest.Weir) string {
	t.Helper()
	r, err := http.Get(w.URL + "/function/hello")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Body.Close() }()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}
