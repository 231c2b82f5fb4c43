package main_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// newFolderProject returns a project whose function f has the whole directory as its handler.
func newFolderProject(t *testing.T, script string, env ...string) (p *program, home string) {
	home = t.TempDir()
	env = append(env, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+os.Getenv("PATH"), "HOME="+home, "XDG_CACHE_HOME="+filepath.Join(home, "cache"))
	p = newProgram(t, env...)
	p.Write("stack.yaml", "functions: {f: {lang: bash-streaming, handler: .}}\n")
	p.Write("handler.sh", script)
	p.Args = []string{"up"}
	return p, home
}

//test:slow
func TestUpBuildsOnlyForSources(t *testing.T) {
	t.Parallel()
	p, _ := newFolderProject(t, "printf one", "WEIR_DATA_DIR=data")
	p.Write("shop.db", "old")
	if err := syscall.Mkfifo(filepath.Join(p.Dir, "pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.Launch().Ready()
	p.request(http.MethodPost, "/async-function/f", "").check(t, http.StatusAccepted)
	p.Write("shop.db", "newer")
	p.WaitLog(`f | "shop.db" has changed, but is no source`)

	p.Write("handler.sh", "test -e function/data || cat function/shop.db")
	p.waitResponse("/function/f", "", "newer")
	p.WaitLog(`f | building again, because "handler.sh" has changed`)

	p.Write("shop.db", "the newest")
	p.Signal(syscall.SIGHUP)
	p.waitResponse("/function/f", "", "the newest")
	p.stopGracefully()
	if log := p.FinalLog(); strings.Count(log, "building again") != 2 {
		t.Errorf("want two builds after the first:\n%s", log)
	}
}

//test:slow
func TestUpKeepsABuildWhileItIsInUse(t *testing.T) {
	t.Parallel()
	const script = `read -r job; printf VERSION; test -z "$job" && exit
touch "$job.begun"; until test -e "$job.go"; do sleep 0.1; done; cp function/handler.sh "$job.done"`
	version := func(name string) string { return strings.Replace(script, "VERSION", name, 1) }
	p, home := newFolderProject(t, version("one"))
	builds := func() int {
		dirs, _ := filepath.Glob(filepath.Join(home, ".local/state/weir/builds/*/f/build-*/function"))
		return len(dirs)
	}
	job := filepath.Join(t.TempDir(), "job")
	hasText := func(path, want string) bool {
		text, err := os.ReadFile(path)
		return err == nil && string(text) == want
	}
	p.Launch().Ready()
	p.request(http.MethodPost, "/async-function/f", job+"\n").check(t, http.StatusAccepted)
	p.Until("the call begins", func() bool { return hasText(job+".begun", "") })
	for _, name := range []string{"two", "three"} {
		p.Write("handler.sh", version(name))
		p.waitResponse("/function/f", "", name)
	}
	p.Until("the second build is deleted", func() bool { return builds() == 2 })
	if err := os.WriteFile(job+".go", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.Until("the call reads its own file", func() bool { return hasText(job+".done", version("one")) })
	p.Until("the first build is deleted", func() bool { return builds() == 1 })
	p.stopGracefully()
	if builds() != 0 {
		t.Error("a build has outlasted weir")
	}
}
