package build

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/test/support/programtest"
)

// keyedProject has the functions app, with the given handler, and other.
type keyedProject struct {
	*Project
	t       *testing.T
	handler string
}

func newKeyedProject(t *testing.T, handler string) keyedProject {
	sources := t.TempDir()
	write(t, sources, handler+"/Dockerfile", shellDockerfile, "other/Dockerfile", shellDockerfile)
	project, err := New(Config{Stack: filepath.Join(sources, "stack.yaml"), Dir: t.TempDir(), Output: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(project.Close)
	return keyedProject{project, t, handler}
}

func (p keyedProject) setKey(key string) {
	write(p.t, p.dir, "stack.yaml", "functions:\n  app: {lang: dockerfile, handler: "+p.handler+
		", labels: {a: "+key+"}, annotations: {weir/keys: "+key+"}}\n  other: {lang: dockerfile, handler: other}\n")
}

func (p keyedProject) buildWithKey(key string) *stack.Function {
	p.setKey(key)
	if err := p.Build(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	file, _ := p.Load()
	app := file.Functions[0]
	if app.Annotations["weir/keys"] != key || app.Labels["a"] != key {
		p.t.Errorf("got %v and %v, want %s", app.Annotations, app.Labels, key)
	}
	return app
}

func TestKeyChangeNeedsNoBuild(t *testing.T) {
	for _, handler := range []string{"app", "."} {
		p := newKeyedProject(t, handler)
		if p.buildWithKey("first").Directory != p.buildWithKey("second").Directory {
			t.Errorf("handler %s was built again", handler)
		}
		write(t, p.dir, handler+"/Dockerfile", "FROM alpine\nENV fprocess=not-installed\n")
		if p.buildWithKey("third").BuildError == "" || p.buildWithKey("fourth").BuildError == "" {
			t.Error("the failed build is not reported")
		}
	}
}

func (p keyedProject) loaded(index int) *stack.Function {
	file, _ := p.Load()
	return file.Functions[index]
}

// watch runs Watch until the test ends.
func (p keyedProject) watch(apply func()) {
	var watching sync.WaitGroup
	p.t.Cleanup(watching.Wait)
	watching.Go(func() { p.Watch(p.t.Context(), testServer{p.t, apply}) })
}

func TestSlowBuildDelaysNoLabelAndNoOtherFunction(t *testing.T) {
	tools := t.TempDir()
	npm := "#!/bin/sh\ntouch \"$0.begun\"\nuntil [ -e \"$0.end\" ]; do sleep 0.1; done\n"
	if err := os.WriteFile(filepath.Join(tools, "npm"), []byte(npm), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", tools+":"+os.Getenv("PATH"))
	p := newKeyedProject(t, "app")
	app, other := p.buildWithKey("1"), p.loaded(1)
	p.watch(func() {})
	write(t, p.dir, "app/package.json", `{"dependencies": {"a": "1"}}`)
	programtest.Eventually(t, "the build begins", func() bool {
		_, err := os.Stat(filepath.Join(tools, "npm.begun"))
		return err == nil
	})
	p.setKey("2")
	write(t, p.dir, "other/index.sh", "")
	programtest.Eventually(t, "a key and a label apply", func() bool {
		return p.loaded(0).Annotations["weir/keys"] == "2" && p.loaded(0).Labels["a"] == "2"
	})
	programtest.Eventually(t, "the other function is built", func() bool { return p.loaded(1).Directory != other.Directory })
	write(t, tools, "npm.end", "")
	programtest.Eventually(t, "the build ends", func() bool { return p.loaded(0).Directory != app.Directory })
}

func TestOldVersionStaysClosedUntilThePublicOneIsBuilt(t *testing.T) {
	p := newKeyedProject(t, "app")
	p.buildWithKey("first")
	p.buildWithKey("second")
	write(t, p.dir, "stack.yaml", "functions:\n  app: {lang: dockerfile, handler: public, labels: {a: new}}\n")
	check := func(when, key string) {
		t.Helper()
		if app := p.loaded(0); app.Annotations["weir/keys"] != key || app.Labels["a"] != "new" {
			t.Errorf("%s: got %v and %v, want the key %q and the new label", when, app.Annotations, app.Labels, key)
		}
	}
	p.Refresh()
	check("before the build", "second")
	_ = p.Build(t.Context())
	check("after a failed build", "second")
	write(t, p.dir, "public/Dockerfile", shellDockerfile)
	_ = p.Build(t.Context())
	check("after the build", "")
}

// git pull writes new code and the keys that protect it at the same time.
func TestNewCodeNeverRunsWithoutItsNewKeys(t *testing.T) {
	p := newKeyedProject(t, "app")
	old := p.buildWithKey("old")
	p.watch(func() {
		if app := p.loaded(0); app.Directory != old.Directory && app.Annotations["weir/keys"] != "new" {
			t.Errorf("the new code runs with %v", app.Annotations)
		}
	})
	p.setKey("new")
	write(t, p.dir, "app/index.sh", "")
	programtest.Eventually(t, "the new code is built", func() bool { return p.loaded(0).Directory != old.Directory })
}

func TestPrivatePathStaysPrivateWhileTheBuildFails(t *testing.T) {
	const key = "SlimFaas/PathsStartWithVisibility"
	p := newKeyedProject(t, "app")
	for _, step := range []struct{ handler, paths, want string }{
		{"app", "Private:/admin,Private:/debug", "Private:/admin,Private:/debug"},
		{"missing", "Private:/debug", "Private:/admin,Private:/debug"},
		{"app", "Private:/debug", "Private:/debug"},
	} {
		write(t, p.dir, "stack.yaml", "functions: {app: {lang: dockerfile, handler: "+step.handler+", annotations: {"+key+": '"+step.paths+"'}}}")
		if err := p.Build(t.Context()); err != nil || p.loaded(0).Annotations[key] != step.want {
			t.Errorf("%+v: got %v, %v", step, p.loaded(0).Annotations, err)
		}
	}
}
