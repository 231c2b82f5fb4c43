// Package builddir owns the directories in which the builds of a function run, and keeps the files that its handler writes there.
//
// A finished build gets a record of its files. Whatever differs from that record later is the handler's, and moves to the next
// build that starts a process. A build that is no longer needed loses only the files of its record, so the handler's wait in it,
// also while weir does not run.
package builddir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/order"
)

const (
	// MarkerFile is in each finished build. Without a record, it keeps the directory from being used or deleted.
	MarkerFile = ".complete"
	// namePattern matches the builds in the directory of a function, and their records.
	namePattern = "build-*"
)

// Set has the builds of one function. It is safe for concurrent use. No other program may use its directory.
type Set struct {
	dir string
	log func(message string)

	mu     sync.Mutex
	builds []*Build
}

// Build is the directory of one build. It implements stack.HandlerFiles.
type Build struct {
	Dir string
	set *Set
	// record is nil until Finish.
	record       record
	hasLargeFile bool

	// The Set's mu guards these fields.
	processes int
	lastStart time.Time
	// served is true once a process has been able to take requests.
	served bool
	// mayHoldFiles is true if it has had a process since its files were last moved out.
	mayHoldFiles bool
	// inherited are the paths that have come from another build.
	inherited map[string]bool
	// fromEarlierRun means that Open has found it, and retired that no process starts in it again.
	fromEarlierRun, retired bool
}

// Open reads what earlier runs have left in a directory, which need not exist. log gets the messages for the user.
func Open(dir string, log func(message string)) *Set {
	s := &Set{dir: dir, log: log}
	s.resumeMove()
	var abandoned []string
	names, _ := fs.Glob(os.DirFS(dir), namePattern) // the pattern is valid
	for _, name := range names {
		path := filepath.Join(dir, name)
		if build, isRecord := strings.CutSuffix(path, recordSuffix); isRecord {
			if isMissing(build) {
				_ = os.Remove(path)
			}
			continue
		}
		r, lastStart, err := readRecord(path + recordSuffix)
		switch {
		case err == nil:
			s.builds = append(s.builds, &Build{Dir: path, set: s, record: r, lastStart: lastStart, served: true, mayHoldFiles: true, fromEarlierRun: true})
		case errors.Is(err, fs.ErrNotExist) && isMissing(filepath.Join(path, MarkerFile)): // nothing has run in it
			_ = os.RemoveAll(path)
		default:
			abandoned = append(abandoned, path)
		}
	}
	s.logEach(abandoned, "the old build %q may have files of the handler that weir does not move; delete it when you no longer need them")
	return s
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// maxLoggedPaths limits the lines of one logEach.
const maxLoggedPaths = 10

func (s *Set) logEach(paths []string, format string) {
	for _, path := range paths[:min(len(paths), maxLoggedPaths)] {
		s.log(fmt.Sprintf(format, path))
	}
	if more := len(paths) - maxLoggedPaths; more > 0 {
		s.log(fmt.Sprintf("the same holds for %d more", more))
	}
}

// Add creates an empty build. Fill it and call Finish, or else Retire.
func (s *Set) Add() (*Build, error) {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(s.dir, namePattern)
	if err != nil {
		return nil, err
	}
	b := &Build{Dir: dir, set: s, inherited: map[string]bool{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.builds = append(s.builds, b)
	return b, nil
}

// Finish records the files that the build has now.
func (b *Build) Finish() error {
	r, err := makeRecord(b.Dir)
	if err != nil {
		return err
	}
	if err := r.write(b.Dir + recordSuffix); err != nil {
		return err
	}
	b.set.mu.Lock()
	defer b.set.mu.Unlock()
	b.record = r
	b.hasLargeFile = r.hasLargeFile()
	return b.writeMarker()
}

func (b *Build) writeMarker() error {
	return os.WriteFile(filepath.Join(b.Dir, MarkerFile), nil, 0o600)
}

// Exist reports whether the build has files of the handler.
func (b *Build) Exist() bool { return b.scan(".").hasHandlerFiles() }

// Enter is called before a process starts in the build. It fetches the handler's files from the builds that have no process.
func (b *Build) Enter() {
	s := b.set
	s.mu.Lock()
	defer s.mu.Unlock()
	// If two builds have the same file, the first one's moves.
	byPrecedence := func(x, y *Build) int {
		return cmp.Or(order.FalseFirst(!x.served, !y.served), y.lastStart.Compare(x.lastStart))
	}
	for _, other := range slices.SortedFunc(slices.Values(s.builds), byPrecedence) {
		other.handOverTo(b)
	}
	b.processes++
	b.mayHoldFiles = true
	b.lastStart = time.Now()
	_ = os.Chtimes(b.Dir+recordSuffix, time.Time{}, b.lastStart) // for the precedence in the next run
}

// Leave is called when that process has ended. If the next build runs already, it gets what has been written meanwhile.
func (b *Build) Leave(served bool) {
	s := b.set
	s.mu.Lock()
	defer s.mu.Unlock()
	b.processes--
	b.served = b.served || served
	for _, other := range slices.Backward(s.builds) {
		if other.processes > 0 {
			b.handOverTo(other)
			return
		}
	}
}

// handOverTo moves the handler's files to another build, unless they are in use. A version that has failed to start must not
// affect one that runs. The caller holds the Set's mu.
func (b *Build) handOverTo(next *Build) {
	wouldDisturb := !b.served && next.processes > 0
	if b == next || next.retired || b.processes > 0 || !b.mayHoldFiles || wouldDisturb {
		return
	}
	b.moveFilesTo(next)
	b.mayHoldFiles = false
	if b.retired {
		b.retire()
	}
}

// RunsLargeFilesTwice reports whether several builds that have a large file also have a process.
func (s *Set) RunsLargeFilesTwice() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	for _, b := range s.builds {
		if b.processes > 0 && b.hasLargeFile {
			count++
		}
	}
	return count > 1
}

// Retire deletes the build, except for the handler's files. No process may start in it afterwards.
func (b *Build) Retire() { b.set.retireIf(func(other *Build) bool { return other == b }) }

// RetireEarlier retires the builds of earlier runs. Call it when their processes have ended.
func (s *Set) RetireEarlier() { s.retireIf(func(b *Build) bool { return b.fromEarlierRun }) }

// Close retires the builds of this run.
func (s *Set) Close() { s.retireIf(func(b *Build) bool { return !b.fromEarlierRun }) }

func (s *Set) retireIf(matches func(*Build) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range slices.Clone(s.builds) {
		if matches(b) && !b.retired && b.processes == 0 {
			b.retire()
		}
	}
}

// retire can be repeated, so the next run completes it after a kill. The caller holds the Set's mu.
func (b *Build) retire() {
	b.retired = true
	switch {
	case b.record == nil || !b.removeAllButHandlerFiles():
		_ = os.Remove(filepath.Join(b.Dir, MarkerFile))
		_ = os.RemoveAll(b.Dir)
	case b.writeMarker() != nil || b.mayHoldFiles:
		return // they wait for the next build
	}
	_ = os.Remove(b.Dir + recordSuffix)
	b.set.builds = slices.DeleteFunc(b.set.builds, func(other *Build) bool { return other == b })
}

// LogWaitingFiles tells the user where the files of retired builds are. It is for a function that will have no next build.
func (s *Set) LogWaitingFiles() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var dirs []string
	for _, b := range s.builds {
		if b.retired {
			dirs = append(dirs, b.Dir)
		}
	}
	s.logEach(dirs, "no build takes the files that the handler has written, so they stay in %q; delete it when you no longer need them")
}
