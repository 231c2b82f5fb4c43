package containers_test

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestReadme runs the README's example of a limit, and compares the output.
func TestReadme(t *testing.T) {
	useEmptyStore(t)
	if shown := codeBlock(t, "README.md", "dockerfile"); shown != readPage(t, "examples/limit/Dockerfile") {
		t.Errorf("examples/limit/Dockerfile differs from the README's:\n%s", shown)
	}
	blocks := codeBlocks(t, "README.md", "console")
	for _, step := range strings.Split("\n"+blocks[len(blocks)-1], "\n$ ")[1:] {
		command, want, _ := strings.Cut(step, "\n")
		got := shell(t, programtest.File("."), strings.ReplaceAll(command, "docker ", "podman "))
		if want != "" && got != strings.TrimSpace(want) {
			t.Errorf("%s prints:\n%s\nthe README has:\n%s", command, got, want)
		}
	}
}
