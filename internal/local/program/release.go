package program

import (
	"os"
	"path/filepath"
	"sync/atomic"
)

// release is the directory to which a function's working directory led when the stack file was read. A deployment
// moves a link, or puts another directory in its place.
type release struct {
	path string // without links
	info os.FileInfo
	// mixed means that a replica has started in another directory, because the link had moved without a reload. The next
	// reload then replaces the replicas, even if the link has moved back.
	mixed atomic.Bool
}

// findRelease returns nil if there is no such directory.
func findRelease(directory string) *release {
	path, err := filepath.EvalSymlinks(directory)
	if err != nil {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return nil
	}
	return &release{path: path, info: info}
}

func (r *release) equal(other *release) bool {
	if r == other || r == nil || other == nil {
		return r == other
	}
	return os.SameFile(r.info, other.info) && !r.mixed.Load() && !other.mixed.Load()
}

// InheritRelease keeps the release of the previous definition if the link has not moved, or leads nowhere.
func (d *Definition) InheritRelease(previous *Definition) {
	unchanged := d.release == nil || d.release.equal(previous.release)
	if unchanged && d.Directory == previous.Directory {
		d.release = previous.release
	}
}

// WorkingDirectory returns where the next process starts. An outdated replica stays in its release, because it serves in
// place of a new one that may never start.
func (d *Definition) WorkingDirectory(isOutdated bool) string {
	own, present := d.release, findRelease(d.Directory)
	if own == nil || own.equal(present) {
		return d.Directory
	}
	if present == nil || isOutdated {
		return own.path
	}
	own.mixed.Store(true)
	return d.Directory
}
