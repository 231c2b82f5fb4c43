package build

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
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
	return keyedProject{project, t, handler}
}

func (p keyedProject) setKey(key string) {
	write(p.t, p.sources, "stack.yaml", "functions:\n  app: {lang: dockerfile, handler: "+p.handler+
		", labels: {a: "+key+"}, annotations: {weir/keys: "+key+"}}\n  other: {lang: dockerfile, handler: other}\n")
}

func (p keyedProject) buildWithKey(key string) *stack.Function {
	p.setKey(key)
	if err := p.Build(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	file, _ := p.Load()
	app := file.Functions[0]
	if app.Annotations["weir/keys"] != key || app.BuildError == "" && app.Labels["a"] != key {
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
		write(t, p.sources, handler+"/Dockerfile", "FROM alpine\nENV fprocess=not-installed\n")
		if p.buildWithKey("third").BuildError == "" || p.buildWithKey("fourth").BuildError == "" {
			t.Error("the failed build is not reported")
		}
	}
}

//test:slow
func TestKeyChangeWaitsForNoBuild(t *testing.T) {
	for _, slow := range []string{"app", "other"} {
		t.Run(slow, func(t *testing.T) {
			tools := t.TempDir()
			if err := os.WriteFile(filepath.Join(tools, "npm"), []byte("#!/bin/sh\nuntil [ -e \"$0.end\" ]; do sleep 0.1; done\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", tools+":"+os.Getenv("PATH"))
			p := newKeyedProject(t, "app")
			p.buildWithKey("1")
			write(t, p.sources, slow+"/package.json", `{"dependencies": {"a": "1"}}`)
			p.setKey("2")
			var served atomic.Pointer[stack.File]
			served.Store(p.built.Load())
			key := func() string { return served.Load().Functions[0].Annotations["weir/keys"] }
			dirs := func() string { return served.Load().Functions[0].Directory + served.Load().Functions[1].Directory }
			oldDirs := dirs()
			reload := func() {
				before := key()
				served.Store(p.built.Load())
				if key() < before {
					t.Errorf("key %s is back", key())
				}
			}
			var watching sync.WaitGroup
			t.Cleanup(watching.Wait)
			watching.Go(func() { p.Watch(t.Context(), reload, func(error) {}) })
			programtest.Eventually(t, "the key from before the build applies", func() bool { return key() == "2" })
			p.setKey("3")
			programtest.Eventually(t, "a key applies during the build", func() bool { return key() == "3" })
			write(t, tools, "npm.end", "")
			programtest.Eventually(t, "the build ends", func() bool { return dirs() != oldDirs })
		})
	}
}

func TestOldVersionStaysClosedUntilThePublicOneIsBuilt(t *testing.T) {
	p := newKeyedProject(t, "app")
	p.buildWithKey("first")
	p.buildWithKey("second")
	write(t, p.sources, "stack.yaml", "functions:\n  app: {lang: dockerfile, handler: public, labels: {a: new}}\n")
	check := func(key, label string) {
		t.Helper()
		if app := p.built.Load().Functions[0]; app.Annotations["weir/keys"] != key || app.Labels["a"] != label {
			t.Errorf("got %v and %v, want %q and %q", app.Annotations, app.Labels, key, label)
		}
	}
	_ = p.build(t.Context(), func(building *sync.WaitGroup) {
		p.publishKeys()
		check("second", "second")
		building.Wait()
	})
	check("second", "second")
	write(t, p.sources, "public/Dockerfile", shellDockerfile)
	_ = p.Build(t.Context())
	check("", "new")
}

func TestOwnerKeysWaitForNoBuildAndOpenNothing(t *testing.T) {
	old := &stack.Function{Annotations: map[string]string{"weir/keys": "caller", "weir/owner-keys": "first"}}
	for _, next := range []map[string]string{{"weir/owner-keys": "second"}, nil} {
		changed := copyKeys(old, &stack.Function{Annotations: next})
		if !changed || old.Annotations["weir/keys"] != "caller" || old.Annotations["weir/owner-keys"] != next["weir/owner-keys"] {
			t.Errorf("with %v: got %v, changed %t", next, old.Annotations, changed)
		}
	}
}
