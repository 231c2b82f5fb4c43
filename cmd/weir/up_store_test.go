package main_test

import (
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// newProject returns weir up for project/stack.yaml, whose function f responds with its request.
func newProject(t *testing.T, env ...string) *program {
	t.Helper()
	p := newProgram(t, append([]string{"WEIR_FWATCHDOG=" + programtest.BuildFwatchdog(t)}, env...)...)
	p.Write("project/stack.yaml", "functions: {f: {fprocess: cat}}\n")
	p.Args = []string{"up", "-f", "project/stack.yaml"}
	return p
}

func (p *program) stopGracefully() {
	p.t.Helper()
	if err := p.Process.Signal(syscall.SIGTERM); err != nil {
		p.t.Fatal(err)
	}
	p.Wait()
}

//test:slow
func TestUpHasAQueueForEachProject(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	a, b := newProject(t, "HOME="+home, "WEIR_BASIC_AUTH_PASSWORD="), newProject(t, "HOME="+home)
	a.Launch().Ready()
	b.Launch().Ready()
	a.waitStore()
	b.waitStore()
	id := a.submitAccepted("f", "one")
	a.waitEnded(id)
	b.get("/async-call/"+id).check(t, http.StatusNotFound)
	if _, err := os.Stat(filepath.Join(home, ".config/weir/password")); err != nil {
		t.Errorf("the password has moved: %v", err)
	}

	a.stopGracefully()
	if err := os.RemoveAll(filepath.Join(home, ".cache")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("project", filepath.Join(a.Dir, "link")); err != nil {
		t.Fatal(err)
	}
	a.Args = []string{"up", "-f", "link/stack.yaml"}
	a.Launch().Ready()
	a.waitStore()
	if call, _ := a.status(id); call.State != storage.StateSucceeded {
		t.Errorf("after a restart: %+v", call)
	}
	if files, err := os.ReadDir(filepath.Join(a.Dir, "project")); err != nil || len(files) != 1 {
		t.Errorf("the project has %v, %v", files, err)
	}
}

func TestUpNamesTheCallsOfAnEarlierRun(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.Write("project/stack.yaml", "functions: {f: {fprocess: 'false'}}\n")
	p.Launch().Ready()
	p.waitStore()
	p.submitAccepted("f", "one")
	p.stopGracefully()
	p.Launch().Ready()
	p.WaitLog("weir | f: asynchronous calls of an earlier run continue; to stop them, run weir calls cancel --all NAME")
}

//test:slow
func TestUpServesWithoutItsStore(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.Write(".local/state/weir/up", "a file in place of the directory")
	p.Launch().Ready()
	p.WaitLog("no directory for asynchronous calls")
	p.waitResponse("/function/f", "one", "one")
	p.request(http.MethodPost, "/async-function/f", "").check(t, http.StatusServiceUnavailable, "WEIR_DATA_DIR")

	p = newProject(t)
	p.Launch().Ready()
	p.waitStore()
	p.stopGracefully()
	streams, _ := filepath.Glob(filepath.Join(p.Dir, ".local/state/weir/up/*/jetstream"))
	if len(streams) != 1 || os.RemoveAll(streams[0]) != nil {
		t.Fatalf("the store is in %v", streams)
	}
	p.Launch().Ready()
	p.WaitLog("store of asynchronous calls not opened")
	p.waitResponse("/function/f", "two", "two")
}

func TestUpPrefersTheStoreOfASetting(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"WEIR_DATA_DIR=data", "WEIR_NATS_URL=nats://" + programtest.FreeAddr(t)} {
		p := newProject(t, setting)
		p.Launch().Ready()
		if _, err := os.Stat(filepath.Join(p.Dir, ".local/state/weir/up")); err == nil {
			t.Errorf("with %s, weir up has a second store", setting)
		}
	}
}
