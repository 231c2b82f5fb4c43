package build

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/local/builddir"
	"github.com/weir-run/weir/internal/local/stack"
)

func TestOnlyLongUnusedDependenciesAreDeleted(t *testing.T) {
	dir := t.TempDir()
	for name, days := range map[string]int{"f/python-needed": 40, "f/python-recent": 20, "f/python-old": 40, "removed/node-old": 40} {
		write(t, dir, filepath.Join(name, usedMarkerFile), "")
		if err := os.Chtimes(filepath.Join(dir, name, usedMarkerFile), time.Time{}, time.Now().AddDate(0, 0, -days)); err != nil {
			t.Fatal(err)
		}
	}
	write(t, dir, "f/node-unmarked/"+completeMarkerFile, "")
	builds := []cachedBuild{{dependencies: []string{filepath.Join(dir, "f/python-needed")}}}
	(&Project{cfg: Config{Dir: dir}, functions: map[string]*projectFunction{"f": {builds: builds}}}).pruneDependencies()
	left, _ := filepath.Glob(filepath.Join(dir, "*/*"))
	old, _ := filepath.Glob(filepath.Join(dir, "*/*-old"))
	if len(left) != 3 || len(old) > 0 || len(UnusedDependencies(dir)) > 0 {
		t.Errorf("got %v, of which %v count as unused", left, UnusedDependencies(dir))
	}
}

// newReplacement returns a function whose old and new version both run, with a file of this size.
func newReplacement(t *testing.T, size int64) (f *projectFunction, old *builddir.Build) {
	f = &projectFunction{project: &Project{}, dirs: builddir.Open(t.TempDir(), func(message string) { t.Error(message) }), builtAt: time.Now()}
	for range 2 {
		b, err := f.dirs.Add()
		if err != nil {
			t.Fatal(err)
		}
		write(t, b.Dir, "model", "")
		if err := errors.Join(os.Truncate(filepath.Join(b.Dir, "model"), size), b.Finish()); err != nil {
			t.Fatal(err)
		}
		b.Enter()
		f.builds = append(f.builds, cachedBuild{Build: b})
		f.built = &stack.Function{Directory: b.Dir}
	}
	return f, f.builds[0].Build
}

func TestQuickSaveMakesNoThirdCopyOfALargeFile(t *testing.T) {
	const large = 20 << 20
	for name, c := range map[string]struct {
		size              int64
		oldRuns, wantWait time.Duration
		wantOld           bool
	}{
		"the old version ends": {size: large, oldRuns: time.Second, wantWait: time.Second},
		"it has a long call":   {size: large, oldRuns: time.Hour, wantWait: maxReplacementTime, wantOld: true},
		"its files are small":  {size: 100, oldRuns: time.Second, wantOld: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, old := newReplacement(t, c.size)
			start := time.Now()
			defer time.AfterFunc(c.oldRuns, func() { old.Leave(true) }).Stop()
			f.makeRoom(t.Context(), func() []string {
				if time.Since(start) < c.oldRuns {
					return []string{old.Dir}
				}
				return nil
			})
			if waited := time.Since(start); waited.Round(time.Second) != c.wantWait || fileExists(old.Dir) != c.wantOld {
				t.Errorf("%s: waited %s, and the old build exists: %t", name, waited, fileExists(old.Dir))
			}
		})
	}
}
