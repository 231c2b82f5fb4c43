package build

import (
	"os"
	"path/filepath"
	"testing"
	"time"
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
