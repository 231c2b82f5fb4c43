package image

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/test/support/programtest"
)

// fakeEngine answers as docker does, and keeps its calls, the last context and its registry beside itself. Each push has a
// new digest, as on a machine without a cache. test/system/containers has the real engines.
const fakeEngine = `#!/bin/sh
cd "${0%/*}"
echo "$*" >>calls
for last; do :; done
case $1 in
--version) echo "Docker version 28" ;;
build) rm -rf context && cp -Rp "$last" context ;;
pull) grep -qs "${last#*@}" registry ;;
push) [ ! -e refuse ] && printf 'latest: digest: sha256:%064d size: 1\n' $(wc -l <calls) | tee -a registry ;;
esac
`

const helloStack = `functions:
  hello: {lang: bash-streaming, handler: hello, image: r.test/hello, environment_file: [absent.yml]}
  twin: {image: "r.test/hello:latest"}
  other: {image: r.test/other}
`

type project struct {
	Builder
	t           *testing.T
	dir, engine string
	output      bytes.Buffer
}

func newProject(t *testing.T) *project {
	p := &project{t: t, dir: t.TempDir(), engine: t.TempDir()}
	p.Builder = Builder{Engine: filepath.Join(p.engine, "docker"), Platform: "linux/" + runtime.GOARCH, Push: true, Output: &p.output}
	p.must(programtest.WriteFile(p.Engine, []byte(fakeEngine), 0o755))
	p.write("stack.yaml", helloStack)
	p.write("hello/handler.sh", "echo one")
	return p
}

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) write(name, text string) {
	p.t.Helper()
	path := filepath.Join(p.dir, name)
	p.must(os.MkdirAll(filepath.Dir(path), 0o700))
	p.must(os.WriteFile(path, []byte(text), 0o600))
}

func (p *project) read() *stack.File {
	p.t.Helper()
	file, err := stack.Read(filepath.Join(p.dir, "stack.yaml"), stack.Options{Cluster: true, Images: true})
	p.must(err)
	return file
}

func (p *project) build() error { return p.Build(p.t.Context(), p.read()) }

// pinned returns the image of hello as weir generate names it.
func (p *project) pinned() (image, warnings string) {
	p.t.Helper()
	var out bytes.Buffer
	file := p.read()
	p.must(Pin(file, nil, &out))
	return file.Functions[0].Image, out.String()
}

func (p *project) pushed() (image string) {
	p.t.Helper()
	p.must(p.build())
	image, warnings := p.pinned()
	if !strings.HasPrefix(image, "r.test/hello@sha256:") || warnings != "" {
		p.t.Fatalf("after a push, the image is %s: %s", image, warnings)
	}
	return image
}

func (p *project) calls() string {
	text, _ := os.ReadFile(filepath.Join(p.engine, "calls"))
	return string(text)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error %v, want %q", err, text)
	}
}

func TestOnlyAChangeGivesANewDigest(t *testing.T) {
	p := newProject(t)
	last := p.pushed()
	for _, step := range []struct {
		name   string
		change func()
		isNew  bool
	}{
		{"nothing", func() {}, false},
		{"the same text", func() { p.write("hello/handler.sh", "echo one") }, false},
		{"an editor's file", func() { p.write("hello/handler.sh~", "old") }, false},
		{"a label", func() { p.write("stack.yaml", strings.Replace(helloStack, "lang:", "labels: {a: b}, lang:", 1)) }, false},
		{"code", func() { p.write("hello/handler.sh", "echo two") }, true},
		{"a mode", func() { p.must(os.Chmod(filepath.Join(p.dir, "hello/handler.sh"), 0o700)) }, true},
		{"a database", func() { p.write("hello/prices.db", "1") }, true},
		{"a build argument", func() { p.BuildArgs = map[string]string{"A": "b"} }, true},
		{"a build option", func() { p.BuildOptions = []string{"dev"} }, true},
		{"the platform", func() { p.Platform = "linux/s390x" }, true},
		{"a lost registry", func() { p.must(os.Remove(filepath.Join(p.engine, "registry"))) }, true},
		{"--rebuild", func() { p.Rebuild = true }, true},
	} {
		step.change()
		image := p.pushed()
		if (image != last) != step.isNew {
			t.Errorf("after %s, the image is %s, and was %s", step.name, image, last)
		}
		last = image
	}
	if want := "--build-arg=A=b --build-arg=ADDITIONAL_PACKAGE=bash curl jq"; !strings.Contains(p.calls(), want) {
		t.Errorf("no call has %q:\n%s", want, p.calls())
	}
}

func TestPinNeedsOnlyWhatGitHas(t *testing.T) {
	p := newProject(t)
	p.write(".gitignore", ".env\ndist/\n")
	p.write("hello/.env", "A=b")
	p.write("hello/dist/deep/app.js", "1")
	want := p.pushed()
	clone := t.TempDir()
	p.must(os.CopyFS(clone, os.DirFS(p.dir)))
	p.dir = clone
	for _, missing := range []string{"hello/.env", "hello/dist", "hello"} {
		p.must(os.RemoveAll(filepath.Join(clone, missing)))
		if image, warnings := p.pinned(); image != want || warnings != "" {
			t.Errorf("without %s, the image is %s, want %s: %s", missing, image, want, warnings)
		}
	}
}

func TestPinCoversAllUsersOfAnImage(t *testing.T) {
	p := newProject(t)
	_, digest, _ := strings.Cut(p.pushed(), "@")
	file := p.read()
	p.must(Pin(file, nil, &p.output))
	if twin, other := file.Functions[1].Image, file.Functions[2].Image; twin != "r.test/hello:latest@"+digest || other != "r.test/other" {
		t.Errorf("the images are %s and %s", twin, other)
	}
}

func TestOldDigestIsNotUsedForNewCode(t *testing.T) {
	p := newProject(t)
	p.pushed()
	p.write("hello/handler.sh", "echo two")
	check := func(after string) {
		t.Helper()
		if image, warnings := p.pinned(); image != "r.test/hello" || !strings.Contains(warnings, "hello has changed since weir build --push") {
			t.Errorf("after %s, the image is %s: %s", after, image, warnings)
		}
	}
	check("an edit")
	p.must(os.WriteFile(filepath.Join(p.engine, "refuse"), nil, 0o600))
	wantError(t, p.build(), "docker login r.test")
	check("a failed push")
	p.Push = false
	p.must(p.build())
	check("a build without a push")
}

func TestContextHasNoSecret(t *testing.T) {
	p := newProject(t)
	p.write("stack.yaml", "functions: {hello: {lang: bash-streaming, handler: ., image: r.test/hello}}")
	for _, name := range []string{"handler.sh", ".secrets/key", ".git/config", "node_modules/a.js"} {
		p.write(name, "text")
	}
	if first := p.pushed(); p.pushed() != first {
		t.Error("the record of the push has changed the image")
	}
	p.Rebuild = true
	p.pushed()
	p.must(fs.WalkDir(os.DirFS(filepath.Join(p.engine, "context/function")), ".", func(name string, e fs.DirEntry, err error) error {
		p.must(err)
		info, err := e.Info()
		p.must(err)
		isExpected := strings.Contains(" . handler.sh stack.yaml hello hello/handler.sh ", " "+name+" ")
		if !isExpected || info.Mode()&0o004 == 0 {
			t.Errorf("the context has %s with the mode %s", name, info.Mode())
		}
		return nil
	}))
	p.must(os.Symlink(".secrets/key", filepath.Join(p.dir, "link")))
	wantError(t, p.build(), `"link" is a secret`)
}

func TestOwnFwatchdogIsUsedIfItFits(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs a fwatchdog for Linux")
	}
	p := newProject(t)
	published := p.pushed()
	p.Fwatchdog = programtest.BuildFwatchdog(t)
	if err := checkFit(p.Fwatchdog, p.Platform); err != nil {
		t.Skip("fwatchdog", err)
	}
	const own = "--build-arg=WATCHDOG_IMAGE=localhost/weir-fwatchdog:"
	if p.pushed() == published || strings.Count(p.calls(), own) != 1 {
		t.Errorf("another fwatchdog gives no new image:\n%s", p.calls())
	}
	p.Platform = "linux/s390x"
	p.pushed()
	if strings.Count(p.calls(), own) != 1 || !strings.Contains(p.output.String(), "this machine's fwatchdog is for linux/"+runtime.GOARCH) {
		t.Errorf("for another platform:\n%s%s", p.calls(), &p.output)
	}
}

func TestMistakesPrecedeAllBuilds(t *testing.T) {
	for keys, want := range map[string]string{
		"":                    "stack.yaml:3: b: it has no image",
		"image: b":            "stack.yaml:3: b: the image b names no registry",
		"image: r.test/B":     "must be lowercase",
		"image: --help":       "invalid reference format",
		"image: r.test/hello": "hello and b are built differently",
		"image: r.test/b@sha256:" + strings.Repeat("0", 64): "no build can choose the digest",
	} {
		p := newProject(t)
		p.write("stack.yaml", "functions:\n  hello: {lang: bash-streaming, handler: hello, image: r.test/hello}\n  b: {lang: static, handler: hello, "+keys+"}\n")
		wantError(t, p.build(), want)
		if calls := p.calls(); calls != "" {
			t.Errorf("with %s, the engine has run: %s", keys, calls)
		}
	}
}

func TestDamagedRecordIsNotGuessed(t *testing.T) {
	p := newProject(t)
	p.write("weir-images.json", "<<<<<<< HEAD\n")
	wantError(t, Pin(p.read(), nil, &p.output), "delete it and run weir build --push")
	wantError(t, p.build(), "delete it and run weir build --push")
}

// The checksum of the sources is a part of the format: with another one, an update of weir would drop all digests.
func TestRecordOfVersion1(t *testing.T) {
	p := newProject(t)
	text, err := os.ReadFile("testdata/version1.json")
	p.must(err)
	p.write("weir-images.json", string(text))
	if image, warnings := p.pinned(); !strings.Contains(image, "@sha256:") {
		t.Errorf("the image is %s: %s", image, warnings)
	}
}

func FuzzParseRecords(f *testing.F) {
	f.Add([]byte(`{"version": 1, "images": {"a": {"digest": "sha256:0"}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if all, err := parseRecords(text); err == nil && all == nil {
			t.Error("no error, and no map to add to")
		}
	})
}
