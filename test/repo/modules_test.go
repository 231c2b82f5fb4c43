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

// TestM1CPUDoesNotCrash: gopsutil asks for a go-m1cpu that, with cgo, crashes at start on Apple's M5.
func TestM1CPUDoesNotCrash(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	if old := regexp.MustCompile(`go-m1cpu v0\.(1\.\d+|2\.0)`).Find(text); old != nil {
		t.Errorf("go.mod has %s, want v0.2.1 or later", old)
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
