package build

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/local/builddir"
)

const (
	// pruneBuildsInterval is how often Watch deletes the builds from which nothing runs.
	pruneBuildsInterval = 500 * time.Millisecond
	// maxReplacementTime is how long after a build the next one waits for the end of the version before, which a call may delay for hours.
	maxReplacementTime      = 5 * time.Second
	replacementPollInterval = 50 * time.Millisecond
	// rebuildInterval is the time between attempts to replace a deleted build. They may need a network that is down.
	rebuildInterval = 30 * time.Second
	// usedMarkerFile has the time of the last use of a set of dependencies, or of a Config.BuildsDir, as its modification time.
	usedMarkerFile = ".used"
	// maxUnusedTime lets the dependencies of another branch or project outlast a holiday.
	maxUnusedTime = 30 * 24 * time.Hour
	// pruneInterval is how often Watch marks what is in use, and deletes old dependencies.
	pruneInterval = time.Hour
	// abandonedTime is how long the builds of a killed weir stay. By then its handlers have ended, and no restart is under way.
	abandonedTime = 24 * time.Hour
)

// cachedBuild has the directories that a successful build needs. The user may delete them at any time.
type cachedBuild struct {
	*builddir.Build
	dependencies []string
}

func (b cachedBuild) isDeleted() bool {
	lacksMarker := func(dir string) bool {
		_, err := os.Stat(filepath.Join(dir, completeMarkerFile))
		return errors.Is(err, fs.ErrNotExist)
	}
	return lacksMarker(b.Dir) || slices.ContainsFunc(b.dependencies, lacksMarker)
}

// openBuildDirs returns the builds that earlier runs have left in a directory, by the name of their function.
func (p *Project) openBuildDirs(parent string) map[string]*builddir.Set {
	sets := map[string]*builddir.Set{}
	entries, _ := os.ReadDir(parent) // the first build reports an error
	for _, e := range entries {
		if e.IsDir() {
			sets[e.Name()] = p.openBuildDir(parent, e.Name())
		}
	}
	return sets
}

func (p *Project) openBuildDir(parent, name string) *builddir.Set {
	return builddir.Open(filepath.Join(parent, name), func(message string) { p.printPrefixed(name, message) })
}

// retireEarlierBuilds deletes the builds of earlier runs, except for the handlers' files.
func (p *Project) retireEarlierBuilds() {
	for name, dirs := range p.earlier {
		dirs.RetireEarlier()
		p.logFilesWithoutBuild(name, dirs)
	}
	if p.cfg.BuildsDir == p.cfg.Dir {
		return
	}
	for _, dirs := range p.openBuildDirs(p.cfg.Dir) { // of a run that had no BuildsDir
		dirs.RetireEarlier()
		dirs.LogWaitingFiles()
	}
}

// IsAbandoned reports whether a Config.BuildsDir may have builds of a weir that was killed long ago.
func IsAbandoned(buildsDir string) bool {
	info, err := os.Stat(filepath.Join(buildsDir, usedMarkerFile))
	return err == nil && time.Since(info.ModTime()) > abandonedTime
}

// RetireAbandoned deletes those builds, except for the handlers' files. No other program may use the directory meanwhile.
func RetireAbandoned(buildsDir string) {
	functions, _ := os.ReadDir(buildsDir)
	for _, f := range functions {
		if f.IsDir() {
			builddir.Open(filepath.Join(buildsDir, f.Name()), func(string) {}).RetireEarlier() // the log is that of another project
		}
	}
	_ = os.Remove(filepath.Join(buildsDir, usedMarkerFile))
}

// logFilesWithoutBuild tells where the files of a function stay that was removed or renamed, or needs no build any more.
func (p *Project) logFilesWithoutBuild(name string, dirs *builddir.Set) {
	p.mu.Lock()
	f := p.functions[name]
	getsBuild := f != nil && f.wanted != nil && needsBuild(f.wanted)
	p.mu.Unlock()
	if !getsBuild {
		dirs.LogWaitingFiles()
	}
}

// prune deletes what is no longer needed, until ctx is done.
func (p *Project) prune(ctx context.Context, directoriesInUse func() []string) {
	p.pruneDependencies()
	directoriesInUse() // the handlers of a killed weir may still be saving
	if ctx.Err() != nil {
		return
	}
	p.retireEarlierBuilds()
	builds, dependencies := time.Tick(pruneBuildsInterval), time.Tick(pruneInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-builds:
			for _, f := range p.allFunctions() {
				f.pruneBuilds(directoriesInUse)
			}
		case <-dependencies:
			markUsed(p.cfg.BuildsDir)
			p.pruneDependencies()
		}
	}
}

// makeRoom precedes a build, so that quick saves do not put a third copy of a large file on the disk.
func (f *projectFunction) makeRoom(ctx context.Context, directoriesInUse func() []string) {
	for f.dirs.RunsLargeFilesTwice() && time.Since(f.builtAt) < maxReplacementTime {
		if wait.Sleep(ctx, replacementPollInterval) != nil {
			return
		}
	}
	f.pruneBuilds(directoriesInUse)
}

// pruneBuilds retires the builds that Load no longer returns, and that the server does not use.
func (f *projectFunction) pruneBuilds(directoriesInUse func() []string) {
	p := f.project
	p.mu.Lock()
	unused := slices.DeleteFunc(slices.Clone(f.builds), func(b cachedBuild) bool { return f.built != nil && b.Dir == f.built.Directory })
	p.mu.Unlock()
	if len(unused) == 0 {
		return
	}
	inUse := directoriesInUse() // only now, because the server may have loaded one of them a moment ago
	for _, b := range unused {
		if slices.Contains(inUse, b.Dir) {
			continue
		}
		b.Retire()
		p.mu.Lock()
		f.builds = slices.DeleteFunc(f.builds, func(other cachedBuild) bool { return other.Build == b.Build })
		wasLast := len(f.builds) == 0
		p.mu.Unlock()
		if wasLast {
			p.logFilesWithoutBuild(f.name, f.dirs)
		}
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
