package build

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
	// buildDirPattern matches the directories of builds in the directory of a function.
	buildDirPattern = "build-*"
	// pruneBuildsInterval is how often Watch deletes the builds from which nothing runs.
	pruneBuildsInterval = 2 * time.Second
	// rebuildInterval is the time between attempts to replace a deleted build. They may need a network that is down.
	rebuildInterval = 30 * time.Second
	// usedMarkerFile has the time of the last use of a set of dependencies as its modification time.
	usedMarkerFile = ".used"
	// maxUnusedTime lets the dependencies of another branch or project outlast a holiday.
	maxUnusedTime = 30 * 24 * time.Hour
	// pruneInterval is how often Watch marks the dependencies in use, and deletes old ones.
	pruneInterval = time.Hour
)

// cachedBuild has the directories that a successful build needs. The user may delete them at any time.
type cachedBuild struct {
	dir          string
	dependencies []string
}

func (b cachedBuild) isDeleted() bool {
	lacksMarker := func(dir string) bool {
		_, err := os.Stat(filepath.Join(dir, completeMarkerFile))
		return errors.Is(err, fs.ErrNotExist)
	}
	return lacksMarker(b.dir) || slices.ContainsFunc(b.dependencies, lacksMarker)
}

// removeAllBuilds deletes the builds in a Config.Dir, but not their dependencies.
func removeAllBuilds(projectDir string) error {
	names, _ := fs.Glob(os.DirFS(projectDir), "*/"+buildDirPattern) // the pattern is valid
	for _, name := range names {
		if err := os.RemoveAll(filepath.Join(projectDir, name)); err != nil {
			return err
		}
	}
	return nil
}

// prune deletes what is no longer needed, until ctx is done.
func (p *Project) prune(ctx context.Context, directoriesInUse func() []string) {
	p.pruneDependencies()
	builds, dependencies := time.Tick(pruneBuildsInterval), time.Tick(pruneInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-builds:
			p.pruneBuilds(directoriesInUse)
		case <-dependencies:
			p.pruneDependencies()
		}
	}
}

// pruneBuilds deletes the builds that Load no longer returns, and that the server does not use.
func (p *Project) pruneBuilds(directoriesInUse func() []string) {
	var unused []string
	p.mu.Lock()
	for _, f := range p.functions {
		for _, b := range f.builds {
			if f.built == nil || b.dir != f.built.Directory {
				unused = append(unused, b.dir)
			}
		}
	}
	p.mu.Unlock()
	if len(unused) == 0 {
		return
	}
	inUse := directoriesInUse() // only now, because the server may have loaded one of them a moment ago
	unused = slices.DeleteFunc(unused, func(dir string) bool { return slices.Contains(inUse, dir) })
	for _, dir := range unused {
		_ = os.RemoveAll(dir) // Close tries again
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.functions {
		f.builds = slices.DeleteFunc(f.builds, func(b cachedBuild) bool { return slices.Contains(unused, b.dir) })
	}
}

// pruneDependencies deletes the sets of dependencies that no build has needed for maxUnusedTime.
func (p *Project) pruneDependencies() {
	var needed []string
	p.mu.Lock()
	for _, f := range p.functions {
		for _, b := range f.builds {
			needed = append(needed, b.dependencies...)
		}
	}
	p.mu.Unlock()
	for _, dir := range needed {
		markUsed(dir)
	}
	isNeeded := func(dir string) bool { return slices.Contains(needed, dir) } // its mark may not have been written
	RemoveDependencies(slices.DeleteFunc(UnusedDependencies(p.cfg.Dir), isNeeded))
}

func markUsed(dir string) { _ = os.WriteFile(filepath.Join(dir, usedMarkerFile), []byte("\n"), 0o600) }

// UnusedDependencies returns the sets of dependencies in a Config.Dir that have not been used for 30 days. For a set
// of an older weir, which kept no record, that time starts now.
func UnusedDependencies(projectDir string) (dirs []string) {
	for _, pattern := range []string{"*/python-*", "*/node-*"} {
		names, _ := fs.Glob(os.DirFS(projectDir), pattern) // the pattern is valid
		for _, name := range names {
			dir := filepath.Join(projectDir, name)
			if info, err := os.Stat(filepath.Join(dir, usedMarkerFile)); err != nil {
				markUsed(dir)
			} else if time.Since(info.ModTime()) > maxUnusedTime {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// RemoveDependencies deletes results of UnusedDependencies. No other program may use their Config.Dir meanwhile.
func RemoveDependencies(dirs []string) {
	for _, dir := range dirs {
		_ = os.Remove(filepath.Join(dir, completeMarkerFile)) // first, so that no build takes a part for the whole
		_ = os.RemoveAll(dir)
	}
}
