package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestNoDrawingModules: a program that imports package watchdog inherits the requirements of
// go.mod. Those for diagrams belong to the module in bench/draw.
func TestNoDrawingModules(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	drawing := []string{"gonum.org/", "/go-fonts/", "/go-latex/", "/go-pdf/", "/freetype", "/svgo", "golang.org/x/image", module + "/bench/draw"}
	for line := range strings.Lines(string(text)) {
		for _, part := range drawing {
			if strings.Contains(line, part) {
				t.Errorf("go.mod has %q: move the code that needs it to bench/draw", strings.TrimSpace(line))
			}
		}
	}
}

func TestDependabotWatchesGoImage(t *testing.T) {
	imageIn := func(file string) string {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}
		return string(regexp.MustCompile(`golang:\S+`).Find(text))
	}
	watched := imageIn(".github/images/Dockerfile")
	for _, file := range []string{"Dockerfile", "Dockerfile.watchdog"} {
		if used := imageIn(file); used == "" || used != watched {
			t.Errorf("GO_IMAGE in %s is %q, but .github/images/Dockerfile has %q", file, used, watched)
		}
	}
}
