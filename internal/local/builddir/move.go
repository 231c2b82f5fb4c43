package builddir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"
)

const (
	// moveFile is in the directory of a function during a move, so that a kill cannot part a database from its journal. It is a
	// released format: the header, the names of the two builds, and the paths, with zero bytes between them.
	moveFile   = "move"
	moveHeader = "weir move 1"
)

// move is the plan for taking the handler's files from one build to another.
type move struct {
	from, to *Build
	paths    []string
	// replaced are the files of to that make way. merged are directories that both builds have, each after those in it.
	replaced, merged []string
	staying          []string
}

// moveFilesTo moves what it can, and logs the rest. The caller holds the Set's mu.
func (b *Build) moveFilesTo(next *Build) {
	m := &move{from: b, to: next}
	m.add(b.scan("."))
	for _, path := range m.replaced {
		_ = os.Remove(next.path(path)) // otherwise its successor stays, and is logged
	}
	if len(m.paths) > 0 {
		plan := slices.Concat([]string{moveHeader, filepath.Base(b.Dir), filepath.Base(next.Dir)}, m.paths)
		_ = writeDurably(filepath.Join(b.set.dir, moveFile), []byte(strings.Join(plan, "\x00"))) // a full disk must not stop the move
		b.set.carryOut(b.Dir, next.Dir, m.paths)
	}
	for _, path := range m.paths {
		next.inherited[path] = true
	}
	for _, dir := range m.merged {
		_ = os.Remove(b.path(dir)) // unless a file stays in it
	}
	b.set.logEach(m.staying, "%q does not move to the next build, which follows your project for that file; delete it when you no longer need it")
}

func (m *move) add(c *contents) {
	for _, dir := range c.unreadable {
		m.from.set.log(fmt.Sprintf("%q does not move to the next build, because weir cannot read it", m.from.path(dir)))
	}
	for _, u := range c.handlers {
		if isDir(m.from.path(u[0])) && isDir(m.to.path(u[0])) {
			inner := m.from.scan(u[0])
			m.from.removeCaches(inner)
			m.add(inner)
			m.merged = append(m.merged, u[0])
			continue
		}
		if replaced, ok := m.findPlaceFor(u); ok {
			m.paths = append(m.paths, u...)
			m.replaced = append(m.replaced, replaced...)
		} else {
			m.staying = append(m.staying, m.from.path(u[0]))
		}
	}
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// findPlaceFor decides whether a unit moves, and returns the files that it replaces. It replaces only the unused copy of the
// source that the handler has changed. So an edit of the project wins, and no file of a handler is lost.
func (m *move) findPlaceFor(u unit) (replaced []string, ok bool) {
	if _, isSource := m.from.record[u[0]]; isSource && !m.mayMoveChangedSource(u[0]) {
		return nil, false
	}
	database := databaseOf(u[0])
	for _, suffix := range append([]string{""}, journalSuffixes...) { // the journal of another copy would corrupt a database
		path := database + suffix
		info, err := os.Lstat(m.to.path(path))
		if err != nil { // carryOut reports errors
			continue
		}
		isSameSource := m.to.record.isUnchanged(path, info) && m.to.record[path].sample == m.from.record[path].sample
		isSpare := info.Mode().IsRegular() && (isSameSource || isBlankJournal(database, path, info))
		if !isSpare || m.to.processes > 0 {
			return nil, false
		}
		replaced = append(replaced, path)
	}
	return replaced, true
}

// codeExtensions are those of sources that hold no data. A handler that changes one fills in its settings, and does so again.
var codeExtensions = []string{".html", ".htm", ".css", ".js", ".mjs", ".cjs", ".ts", ".py", ".go", ".sh", ".conf"}

// mayMoveChangedSource reports whether the handler's version of a file of the project is data that the next build needs.
func (m *move) mayMoveChangedSource(path string) bool {
	_, isStillSource := m.to.record[path]
	mayBeDamaged := !m.from.served && !m.from.inherited[path] // by a version that has failed to start
	return isStillSource && !mayBeDamaged && !slices.Contains(codeExtensions, filepath.Ext(path))
}

// resumeMove completes a move during which weir has been killed.
func (s *Set) resumeMove() {
	text, _ := os.ReadFile(filepath.Join(s.dir, moveFile)) // there is rarely one
	if plan := strings.Split(string(text), "\x00"); len(plan) > 3 && plan[0] == moveHeader {
		s.carryOut(filepath.Join(s.dir, plan[1]), filepath.Join(s.dir, plan[2]), plan[3:])
	}
}

// carryOut moves the paths of the moveFile that have not yet moved, and then deletes that file.
func (s *Set) carryOut(from, to string, paths []string) {
	var failures []string
	for _, path := range paths {
		source, target := filepath.Join(from, path), filepath.Join(to, path)
		if isMissing(source) {
			continue
		}
		if err := renameToFreePath(source, target); err != nil {
			failures = append(failures, fmt.Sprintf("%q does not move to the next build: %v", source, err))
			continue
		}
		adaptToBuild(target, from, to)
	}
	s.logEach(failures, "%s")
	_ = os.Remove(filepath.Join(s.dir, moveFile))
}

func renameToFreePath(source, target string) error {
	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}
	if _, err := os.Lstat(target); err == nil {
		return fs.ErrExist
	}
	return errors.Unwrap(os.Rename(source, target)) // without the paths
}

// adaptToBuild makes the links at or below path follow their targets from one build to another. It removes sockets, at which
// nothing listens any more, and which would keep the next process from listening.
func adaptToBuild(path, from, to string) {
	realFrom, _ := filepath.EvalSymlinks(from) // as the handler sees its working directory
	_ = filepath.WalkDir(path, func(link string, e fs.DirEntry, err error) error {
		if err == nil && e.Type() == fs.ModeSocket {
			_ = os.Remove(link)
		}
		if err != nil || e.Type() != fs.ModeSymlink {
			return nil
		}
		target, _ := os.Readlink(link)
		for _, dir := range []string{from, realFrom} {
			if name, err := filepath.Rel(dir, target); err == nil && filepath.IsAbs(target) && filepath.IsLocal(name) {
				_ = renameio.Symlink(filepath.Join(to, name), link)
				break
			}
		}
		return nil
	})
}
