package build

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/local/builddir"
	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// maxNotes limits what one function says about files that it leaves out or does not follow.
const maxNotes = 10

// projectFunction is a function of the stack file with its builds.
type projectFunction struct {
	project *Project
	name    string
	watcher *sources.Watcher
	dirs    *builddir.Set

	// The Project's mu guards these fields.
	wanted  *stack.Function // the entry in the stack file, or nil if it was removed
	built   *stack.Function // the result of the last successful build, or nil
	failure string          // of the last attempt, or ""
	builds  []cachedBuild   // those on the disk, oldest first
	// labeled has the labels and annotations for built: those of wanted, except for what keepRestrictions holds back.
	labeled *stack.Function
	// refresh asks for a build even if only output has changed, or if the last attempt has failed.
	refresh bool

	// Only the goroutine that calls update uses these.
	settings  string // of the last attempt
	latest    cachedBuild
	builtAt   time.Time // of latest
	rebuildAt time.Time // the earliest time for another attempt to replace a deleted build
	notes     []string
}

// want sets the entry of the stack file. The caller holds the Project's mu.
func (f *projectFunction) want(e *stack.Function) {
	f.wanted = e
	switch {
	case e == nil: // it may come back before its build is forgotten
	case f.labeled == nil:
		f.labeled = e
	default:
		f.labeled = keepRestrictions(f.labeled, e)
	}
	f.watcher.Hurry()
}

// runnable returns what the provider is to run, or nil if there is no build yet. The caller holds the Project's mu.
func (f *projectFunction) runnable() *stack.Function {
	if !needsBuild(f.wanted) {
		return f.wanted.Clone()
	}
	if f.built == nil {
		return nil
	}
	e := f.built.Clone()
	e.Position, e.Keys = f.wanted.Position, f.wanted.Keys // lines move without a new build
	e.Labels, e.Annotations = f.labeled.Labels, f.labeled.Annotations
	e.BuildError = f.failure
	return e
}

// follow builds the function after each change, until ctx is done.
func (f *projectFunction) follow(ctx context.Context, directoriesInUse func() []string) {
	for f.watcher.Wait(ctx) {
		f.makeRoom(ctx, directoriesInUse)
		f.update(ctx, true)
	}
}

// update builds the function if its sources or its settings have changed, or if its build was deleted from the cache.
func (f *projectFunction) update(ctx context.Context, waitForRest bool) {
	p := f.project
	p.mu.Lock()
	e, extra := f.wanted, p.file.Copy
	p.mu.Unlock()
	stackFile := filepath.Join(p.dir, filepath.Base(p.cfg.Stack))
	selection := sources.Selection{Stack: stackFile, Folders: foldersOf(e, extra), Own: p.cfg.OwnFiles}
	settings := settingsFingerprint(e, extra)
	listing, changes, ready := f.watcher.Look(selection, settings != f.settings)
	if waitForRest && !ready {
		return
	}
	if waitForRest && len(changes.Sources) > 0 {
		p.awaitStack(ctx)
	}
	if f.isOutdated(e) { // want has asked for another look
		return
	}
	if f.hasReasonToBuild(changes) || settings != f.settings {
		f.settings = settings
		f.watcher.MarkBuilt()
		f.build(ctx, e, listing, extra)
	}
	f.applyAllLabels(e)
}

func (f *projectFunction) isOutdated(e *stack.Function) bool {
	f.project.mu.Lock()
	defer f.project.mu.Unlock()
	return e != f.wanted
}

// settingsFingerprint returns a text that changes with all that a build reads from the stack file.
func settingsFingerprint(e *stack.Function, extra []string) string {
	if e == nil {
		return ""
	}
	settings := *e
	settings.Position, settings.Keys = stack.Position{}, nil
	settings.Labels, settings.Annotations = nil, nil
	text, _ := json.Marshal([]any{settings, extra}) // they have only text and booleans
	return string(text)
}

// hasReasonToBuild reports whether the files need a build, and prints why.
func (f *projectFunction) hasReasonToBuild(changes sources.Changes) bool {
	p := f.project
	p.mu.Lock()
	refresh, failed, removed := f.refresh, f.failure != "", f.wanted == nil
	f.refresh = false
	p.mu.Unlock()
	changed := changes.Sources
	if refresh {
		changed = slices.Concat(changed, changes.Output, changes.Unfinished, changes.Touched)
	}
	switch {
	case removed:
		return false
	case len(changed) == 1:
		p.printPrefixed(f.name, fmt.Sprintf("building again, because %q has changed", changed[0]))
		return true
	case len(changed) > 1:
		p.printPrefixed(f.name, fmt.Sprintf("building again, because %d files have changed, such as %q", len(changed), changed[0]))
		return true
	case f.latest.Build != nil && time.Now().After(f.rebuildAt) && f.latest.isDeleted():
		p.printPrefixed(f.name, "its build was deleted from the cache; building it again")
		f.rebuildAt = time.Now().Add(rebuildInterval)
		return true
	}
	for _, path := range changes.Output {
		f.note(fmt.Sprintf("%q has changed, but is no source, so it starts no build; if the function reads it, send SIGHUP to weir", path))
	}
	for _, path := range changes.Unfinished {
		f.note(fmt.Sprintf("%q is still open for writing; it starts a build when it is closed", path))
	}
	return refresh && failed
}

// note prints a message once.
func (f *projectFunction) note(message string) {
	if len(f.notes) < maxNotes && !slices.Contains(f.notes, message) {
		f.notes = append(f.notes, message)
		f.project.printPrefixed(f.name, message)
	}
}

// build makes the function's next version, and publishes it or its failure. For a removed function, e is nil.
func (f *projectFunction) build(ctx context.Context, e *stack.Function, listing *sources.Listing, extra []string) {
	p := f.project
	hasFiles := e != nil && needsBuild(e)
	var err error
	if hasFiles {
		e = e.Clone()
		err = f.buildFiles(ctx, e, listing, extra)
	} else {
		f.latest = cachedBuild{}
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		p.printPrefixed(f.name, "not built: "+err.Error()+"\nit is defined in "+e.Position.String())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		f.failure = err.Error()
	} else {
		f.built, f.failure = e, ""
	}
	if hasFiles && err == nil {
		f.builds = append(f.builds, f.latest)
	}
	if hasFiles {
		p.publish()
	}
}

// buildFiles builds in a new directory, because the last build may still be running. It completes e.
func (f *projectFunction) buildFiles(ctx context.Context, e *stack.Function, listing *sources.Listing, extra []string) error {
	dir, err := f.dirs.Add()
	if err != nil {
		return err
	}
	copier := &sources.Copier{Listing: listing}
	b := &builder{project: f.project, name: f.name, dir: dir.Dir, entry: e, copier: copier}
	err = b.build(ctx, extra)
	for _, message := range slices.Concat(listing.Skipped, copier.Skipped) {
		f.note(message)
	}
	if err == nil {
		err = dir.Finish()
	}
	if err != nil {
		dir.Retire()
		return err
	}
	e.Files = dir
	f.latest = cachedBuild{Build: dir, dependencies: b.dependencies}
	f.builtAt = time.Now()
	f.rebuildAt = time.Time{}
	return nil
}

// applyAllLabels ends the wait of keepRestrictions if e is the latest entry, and is built from the present sources.
func (f *projectFunction) applyAllLabels(e *stack.Function) {
	p := f.project
	p.mu.Lock()
	defer p.mu.Unlock()
	if e != f.wanted || f.failure != "" {
		return
	}
	before := f.labeled
	f.labeled = e
	if e != nil && !(maps.Equal(before.Labels, e.Labels) && maps.Equal(before.Annotations, e.Annotations)) {
		p.publish()
	}
}
