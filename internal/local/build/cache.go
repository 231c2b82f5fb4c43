package build

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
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

// forgetDeletedBuilds makes Watch build the functions again whose files are gone.
func (p *Project) forgetDeletedBuilds(now time.Time) {
	for name, f := range p.functions {
		if f.entry == nil || !needsBuild(f.entry) || now.Before(f.rebuildAt) {
			continue
		}
		if f.builds[len(f.builds)-1].isDeleted() {
			p.printPrefixed(name, "its build was deleted from the cache; building it again")
			p.sum, f.sum, f.rebuildAt = "", "", now.Add(rebuildInterval)
		}
	}
}

// pruneDependencies deletes the sets of dependencies that no build has needed for maxUnusedTime.
func (p *Project) pruneDependencies() {
	var needed []string
	for _, f := range p.functions {
		for _, b := range f.builds {
			needed = append(needed, b.dependencies...)
		}
	}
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
