package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// All tests share one node. Some kill its programs or serve all namespaces, so no test may run, or be
// suspended halfway, during another. This needs no cluster.
func TestNoTestIsParallel(t *testing.T) {
	files, err := filepath.Glob("*_test.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	parallel := regexp.MustCompile(`\.Parallel\(\)`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if parallel.Match(text) {
			t.Errorf("%s has a parallel test, which the faults of other tests would hit", file)
		}
	}
}
