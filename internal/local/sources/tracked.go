package sources

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// trackedLifetime is how long Git's answer is used. Results that keep growing would otherwise start Git at each look.
	trackedLifetime = 10 * time.Second
	gitTimeout      = 5 * time.Second
)

// tableExtensions are those of a run's results, and just as often of input such as prompts. Only Git can tell them apart.
var tableExtensions = []string{".jsonl", ".ndjson"}

// trackedTables knows which such files Git tracks.
type trackedTables struct {
	paths  []string
	listed time.Time
}

// has takes a path that is relative to the project.
func (t *trackedTables) has(project, path string) bool {
	if !slices.Contains(tableExtensions, filepath.Ext(path)) {
		return false
	}
	if time.Since(t.listed) >= trackedLifetime {
		t.paths = listTrackedTables(project)
		t.listed = time.Now()
	}
	return slices.Contains(t.paths, path)
}

func listTrackedTables(project string) []string {
	if !isInRepository(project) { // macOS would offer to install Git
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), gitTimeout)
	defer cancel()
	git := exec.CommandContext(ctx, "git", "-C", project, "ls-files", "-z", "--")
	for _, extension := range tableExtensions {
		git.Args = append(git.Args, "*"+extension)
	}
	git.WaitDelay = time.Second
	output, _ := git.Output() // without Git, they all count as output
	return strings.Split(string(output), "\x00")
}

func isInRepository(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
		return true
	}
	return dir != filepath.Dir(dir) && isInRepository(filepath.Dir(dir))
}
