// Package programtest builds the programs of this repository and runs them, so
// that tests can use the real thing: fwatchdog, weir, and the handlers that they
// start. Programs are killed when their test ends, and their output is logged if
// the test failed.
package programtest

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const module = "github.com/weir-run/weir"

// Version and Commit are compiled into the tested programs; LinkFlags does it,
// like LDFLAGS in the Makefile.
const (
	Version   = "0.0.0-test"
	Commit    = "0123456789abcdef0123456789abcdef01234567"
	LinkFlags = "-s -w -X main.version=" + Version + " -X main.commit=" + Commit
)

// FwatchdogTags leaves HTTP/2 out of a program. The released fwatchdog does not use this tag.
const FwatchdogTags = "nethttpomithttp2"

// BuildFwatchdog returns the path of fwatchdog.
func BuildFwatchdog(t testing.TB) string {
	t.Helper()
	return buildFwatchdog(t, fwatchdogFlags)
}

var (
	fwatchdogFlags = []string{"-ldflags", LinkFlags}
	classicFlags   = []string{"-ldflags", LinkFlags + " -X main.defaultMode=classic"}
)

// BuildFwatchdogClassic returns the path of fwatchdog-classic.
func BuildFwatchdogClassic(t testing.TB) string {
	t.Helper()
	return buildFwatchdog(t, classicFlags)
}

func buildFwatchdog(t testing.TB, flags []string) string {
	t.Helper()
	if RaceFwatchdog {
		flags = append([]string{"-race"}, flags...)
	}
	return Build(t, ".", flags...)
}

// BuildWeir returns the path of weir. It has the race detector if the test has.
func BuildWeir(t testing.TB) string {
	t.Helper()
	if Race {
		return Build(t, "cmd/weir", "-race")
	}
	return Build(t, "cmd/weir")
}

// Build builds a main package and returns the path of the program. pkg is
// relative to the root of the module ("." is fwatchdog), or the full import path
// if it belongs to another module.
//
// Programs are kept in bin/test and shared by all test packages: a program is
// compiled only if it has changed. Each combination of package, flags, GOFLAGS and
// GOARCH has a directory of its own, so that different ones can be tested at the
// same time.
func Build(t testing.TB, pkg string, flags ...string) string {
	t.Helper()
	b := binaryFor(pkg, flags)
	b.once.Do(func() { b.err = b.build() })
	if b.err != nil {
		t.Fatal(b.err)
	}
	return b.path
}

// Prebuild builds weir, fwatchdog, the programs in testdata and the packages in more, if wanted matches their names, and returns
// their paths relative to the root of the module. If the variable PREBUILT is set, Build uses these and needs no compiler.
func Prebuild(wanted *regexp.Regexp, more ...string) (paths []string, err error) {
	all := []*binary{binaryFor(".", fwatchdogFlags), binaryFor(".", classicFlags), binaryFor("cmd/weir", nil)}
	for _, pkg := range more {
		all = append(all, binaryFor(pkg, nil))
	}
	for _, pattern := range []string{"testdata/*/main.go", "testdata/*/*/main.go"} {
		files, _ := fs.Glob(os.DirFS(root()), pattern)
		for _, file := range files {
			all = append(all, binaryFor(filepath.Dir(file), nil))
		}
	}
	for _, b := range all {
		if !wanted.MatchString(filepath.Base(b.path)) {
			continue
		}
		if err := b.build(); err != nil {
			return nil, err
		}
		paths = append(paths, strings.TrimPrefix(b.path, root()+"/"))
	}
	return paths, nil
}

// binary is a program that this process has built or is building.
type binary struct {
	pkg, path string
	flags     []string
	once      sync.Once
	err       error
}

var binaries = struct {
	sync.Mutex
	byPath map[string]*binary
}{byPath: map[string]*binary{}}

func binaryFor(pkg string, flags []string) *binary {
	if !strings.HasPrefix(pkg, "github.com/") {
		pkg = strings.TrimSuffix(module+"/"+pkg, "/.")
	}
	name := filepath.Base(pkg)
	if pkg == module {
		name = "fwatchdog"
	}
	key := fnv.New64a()
	fmt.Fprintf(key, "%q %q %q %q", pkg, flags, os.Getenv("GOFLAGS"), cmp.Or(os.Getenv("GOARCH"), runtime.GOARCH))
	path := File(fmt.Sprintf("bin/test/%x/%s", key.Sum64(), name))

	binaries.Lock()
	defer binaries.Unlock()
	b := binaries.byPath[path]
	if b == nil {
		b = &binary{pkg: pkg, path: path, flags: flags}
		binaries.byPath[path] = b
	}
	return b
}

func (b *binary) build() error {
	if os.Getenv("PREBUILT") != "" {
		if _, err := os.Stat(b.path); err != nil {
			return fmt.Errorf("%s with flags %q was not built in advance: add it to programtest.Prebuild", b.pkg, b.flags)
		}
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(b.path), 0o755); err != nil {
		return err
	}
	unlock, err := lock(b.path + ".lock")
	if err != nil {
		return err
	}
	defer unlock()
	watchSources()
	before, _ := os.Stat(b.path)
	// With the same flags as make build, the compiled packages are in the build cache already.
	args := slices.Concat([]string{"build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w"}, b.flags, []string{"-o", b.path, b.pkg})
	cmd := exec.Command("go", args...)
	cmd.Dir = root()
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOGC=400")
	if slices.Contains(b.flags, "-race") {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", b.pkg, err, out)
	}
	if after, err := os.Stat(b.path); err == nil && before != nil && os.SameFile(before, after) {
		// The program was up to date, and go build has only set its time, for which
		// go test would run all tests again that have used it.
		return os.Chtimes(b.path, time.Time{}, before.ModTime())
	}
	return nil
}

// watchSources makes go test run a test again, instead of printing the cached
// result, when the source of a program has changed: go test remembers which files
// a test looked at, but not those that a go build started by the test has read.
var watchSources = sync.OnceFunc(func() {
	files, _ := exec.Command("git", "-C", root(), "ls-files", "--cached", "--others", "--exclude-standard",
		"*.go", "go.mod", ":!*_test.go").Output() // without git: go test -count=1
	for name := range strings.Lines(string(files)) {
		_, _ = os.Stat(File(strings.TrimSpace(name)))
	}
})

// lock waits until no other process has the lock file.
func lock(path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	for {
		if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != syscall.EINTR {
			break
		}
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { _ = f.Close() }, nil
}
