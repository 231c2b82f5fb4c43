package local

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/local/stack"
)

// Under weir up, each version of a function runs in the directory of its build, and the files that its handler writes move from
// one to the next. They cannot move while they are in use, so a version that has some stops before the next one starts. As for
// a function with one replica, requests wait meanwhile, and fallback.go brings the old version back if the new one fails.

const (
	// minFilesInterval is the time between two looks for a function's first files. For a large build, it is
	// filesIntervalFactor times as long as a look takes.
	minFilesInterval    = 2 * time.Second
	filesIntervalFactor = 200
	// filesWaitNoteDelay is how long an old version may serve on before the user is told why.
	filesWaitNoteDelay = 2 * time.Second

	filesNote = "The handler has written files into its build. weir up moves them to the next build, but an image would not keep them: " +
		"in a cluster, use a volume or a database server."
)

// filesState belongs to a function.
type filesState struct {
	// stopsFirst is true if the last old version has had files.
	stopsFirst bool
	// noted is true once the user has got the filesNote.
	noted bool
}

// isOtherBuildOf reports whether two replicas run different builds of a function. A new namespace does not change its builds.
func (r *replica) isOtherBuildOf(other *replica) bool {
	areBuilds := r.def.Files != nil && other.def.Files != nil
	return areBuilds && r.def.Ref.Name == other.def.Ref.Name && r.def.Files != other.def.Files
}

// needsFilesOf reports whether r must wait for the end of another replica's process.
func (r *replica) needsFilesOf(other *replica) bool {
	return r.workload.files.stopsFirst && r.isOtherBuildOf(other)
}

// stopOldVersionWithFiles is called before each process, because an old version may get its first files while the new one fails.
// It takes the lock itself.
func (p *Provider) stopOldVersionWithFiles(r *replica) {
	w := r.workload
	builds := p.otherBuilds(r)
	if len(builds) == 0 {
		return
	}
	hasFiles := slices.ContainsFunc(builds, stack.HandlerFiles.Exist)
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.isRetired() || r.isOutdated() {
		return
	}
	if !hasFiles {
		if slices.ContainsFunc(w.active, r.isOtherBuildOf) { // otherwise another replica may just have fetched them
			w.files.stopsFirst = false
			p.changed.Broadcast()
		}
		return
	}
	w.files.stopsFirst = true
	w.noteFiles()
	p.batchStops(func() {
		for _, other := range slices.Clone(w.active) {
			if r.isOtherBuildOf(other) {
				p.retire(other)
			}
		}
	})
	w.startMissingReplicas()
	w.publish()
}

// otherBuilds returns the function's other builds in which a process runs, or may start. It takes the lock itself.
func (p *Provider) otherBuilds(r *replica) (builds []stack.HandlerFiles) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, other := range slices.Concat(p.started, r.workload.active) {
		if r.isOtherBuildOf(other) && !slices.Contains(builds, other.def.Files) {
			builds = append(builds, other.def.Files)
		}
	}
	return builds
}

// watchForFiles gives the filesNote when the handler has written its first file. It returns then, or when done is closed.
// It takes the lock itself.
func (p *Provider) watchForFiles(r *replica, done <-chan struct{}) {
	w := r.workload
	for interval := minFilesInterval; ; {
		select {
		case <-done:
			return
		case <-time.After(interval):
		}
		p.mu.Lock()
		noted, isOldest := w.files.noted, slices.Index(w.active, r) == 0
		p.mu.Unlock()
		if noted {
			return
		}
		start := time.Now()
		if isOldest && r.def.Files.Exist() {
			p.mu.Lock()
			w.noteFiles()
			p.mu.Unlock()
		}
		interval = max(minFilesInterval, filesIntervalFactor*time.Since(start))
	}
}

// noteFiles gives the filesNote once.
func (w *workload) noteFiles() {
	if !w.files.noted {
		w.files.noted = true
		w.provider.warn(w.def.Ref, "HandlerFiles", filesNote)
		w.publish()
	}
}

// noteWaitForFiles says once why a save has no effect yet. The work of a lingering replica can take minutes or hours.
func (r *replica) noteWaitForFiles() {
	w := r.workload
	if r.notedWait || !w.files.stopsFirst || !r.servesForNewVersion() || time.Since(r.retiredAt) < filesWaitNoteDelay {
		return
	}
	r.notedWait = true
	w.provider.warn(w.def.Ref, "HandlerFiles", "the new version is waiting for the handler's files: "+r.name+" serves on, because "+r.lingersFor+
		". To avoid such waits, let the handler write outside its build")
}
