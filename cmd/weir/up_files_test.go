package main_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// notesHandler appends each body to a file in its working directory, and responds with its version and that file.
func notesHandler(version string) string {
	return `def handle(event, context):
    with open("notes", "ab") as notes: notes.write(event.body)
    return "` + version + ` " + open("notes").read()
`
}

//test:slow
func TestUpKeepsTheFilesOfAHandler(t *testing.T) {
	t.Parallel()
	p, home := newFolderProject(t, "")
	p.Env = append(p.Env, "PATH="+languagePath(t))
	p.Write("stack.yaml", "functions: {f: {lang: python3-http, handler: ., labels: {weir/min: 2}}}\n")
	p.Write("handler.py", notesHandler("one"))
	add := func(note, want string) {
		t.Helper()
		p.request(http.MethodPost, "/function/f", note).check(t, http.StatusOK, want)
	}
	p.Launch().Ready()
	add("a", "one a")
	p.WaitLog("an image would not keep them")
	newTerminal(t, p.Dir, "WEIR_URL="+p.URL, "WEIR_PASSWORD="+programtest.WeirPassword).run("status f", 0, "an image would not keep them")

	p.Write("handler.py", notesHandler("two"))
	notes := "a"
	p.Until("the new version has each note that the old one has taken", func() bool {
		notes += "."
		response := p.request(http.MethodPost, "/function/f", ".")
		response.check(t, http.StatusOK, " "+notes)
		return strings.HasPrefix(response.text, "two")
	})

	p.Write("handler.py", "raise SystemExit(1)")
	p.WaitLog("the last working one starts again")
	add("b", "two "+notes+"b")
	if log := p.Log.String(); strings.Count(log, "an image would not keep them") != 1 {
		t.Errorf("want one note about images:\n%s", log)
	}

	p.stopGracefully()
	if err := os.RemoveAll(filepath.Join(home, "cache")); err != nil {
		t.Fatal(err)
	}
	p.Write("handler.py", notesHandler("three"))
	p.Launch().Ready()
	add("c", "three "+notes+"bc")

	p.Write("stack.yaml", "functions: {g: {lang: python3-http, handler: .}}\n")
	p.WaitLog("f | no build takes the files that the handler has written")
	if left, _ := filepath.Glob(filepath.Join(home, ".local/state/weir/builds/*/f/build-*/notes")); len(left) != 1 {
		t.Errorf("the notes of the removed function are in %q", left)
	}
}

//test:slow
func TestUpDeletesTheBuildsOfAKilledProject(t *testing.T) {
	t.Parallel()
	killed, home := newFolderProject(t, "echo note > notes")
	find := func(pattern string) []string {
		paths, _ := filepath.Glob(filepath.Join(home, ".local/state/weir/builds/*", pattern))
		return paths
	}
	killed.Launch().Ready()
	killed.get("/function/f").check(t, http.StatusOK)
	killed.Signal(syscall.SIGKILL)
	killed.Wait()
	for _, marker := range find(".used") {
		if err := os.Chtimes(marker, time.Time{}, time.Now().AddDate(0, 0, -2)); err != nil {
			t.Fatal(err)
		}
	}

	other := newProgram(t, killed.Env...)
	other.Write("stack.yaml", "functions: {g: {fprocess: cat}}\n")
	other.Args = []string{"up"}
	other.Launch().Ready()
	other.Until("the sources are deleted", func() bool { return len(find("f/build-*/function")) == 0 })
	other.stopGracefully()
	if len(find("f/build-*/notes")) != 1 {
		t.Error("the handler's file is gone")
	}
}

//test:slow
func TestUpSaysWhyASaveHasNoEffectYet(t *testing.T) {
	t.Parallel()
	release := filepath.Join(t.TempDir(), "release")
	p, _ := newFolderProject(t, "echo note > notes; until [ -e "+release+" ]; do sleep 0.1; done >/dev/null 2>&1 & printf one")
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK, "one")

	p.Write("handler.sh", "printf two")
	const notice = "the new version is waiting for the handler's files: f-1 serves on, because a background job"
	p.WaitLog(notice)
	if err := os.WriteFile(release, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.Until("the new version serves", func() bool { return p.get("/function/f").text == "two" })
	if log := p.Log.String(); strings.Count(log, notice) != 1 {
		t.Errorf("want one notice:\n%s", log)
	}
}
