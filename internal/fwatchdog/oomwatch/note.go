package oomwatch

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// note is what one run of fwatchdog leaves for the next. It holds nothing of a request.
type note struct {
	At time.Time `json:"at"`
	// Several means that several requests were running then, and a sudden end would be an OOM kill. Limited means that the limit applied.
	Several bool `json:"several"`
	Limited bool `json:"limited"`
	// Kill is the last kill that has counted.
	Kill time.Time `json:"kill,omitzero"`
}

// noteSize is the size of each file. With a fixed size, one write replaces the note, and a kill cannot leave half of it.
const noteSize = 256

// NoteFiles keeps a note in several directories, because no single one outlives every kind of restart: a pod keeps /dev/shm,
// even with a read-only root, and Docker keeps /tmp. A directory that cannot be used is ignored, and other users may share one.
// A file is locked once it has been used, so that a twin with the same identity does not take it for that of a killed run.
type NoteFiles struct {
	paths []string
	open  map[string]*os.File // by path
}

// NewNoteFiles returns the files of one fwatchdog. Its identity must stay the same through a restart, and differ from that of
// others that share a directory.
func NewNoteFiles(identity string, directories ...string) *NoteFiles {
	hash := fnv.New64a()
	_, _ = io.WriteString(hash, identity)
	name := fmt.Sprintf(".fwatchdog-%016x", hash.Sum64())
	files := &NoteFiles{open: map[string]*os.File{}}
	for _, directory := range directories {
		files.paths = append(files.paths, filepath.Join(directory, name))
	}
	return files
}

// read returns the newest note, or the zero value.
func (n *NoteFiles) read() (newest note) {
	n.each(0, func(f *os.File) {
		var found note
		if json.NewDecoder(io.NewSectionReader(f, 0, noteSize)).Decode(&found) == nil && found.At.After(newest.At) {
			newest = found
		}
	})
	return newest
}

func (n *NoteFiles) write(next note) {
	text, err := json.Marshal(next)
	if err != nil {
		return
	}
	text = fmt.Appendf(nil, "%-*s\n", noteSize-1, text)
	n.each(os.O_CREATE, func(f *os.File) { _, _ = f.WriteAt(text, 0) })
}

func (n *NoteFiles) remove() {
	n.each(0, func(f *os.File) { _ = os.Remove(f.Name()) })
	n.close()
}

func (n *NoteFiles) close() {
	for path, f := range n.open {
		_ = f.Close()
		delete(n.open, path)
	}
}

// each calls use for the files that can be opened with these further flags.
func (n *NoteFiles) each(flags int, use func(*os.File)) {
	for _, path := range n.paths {
		if f := n.open[path]; f != nil && !isOwnFile(f) { // the handler has cleaned the directory
			_ = f.Close()
			delete(n.open, path)
		}
		if n.open[path] == nil {
			n.openAndLock(path, flags)
		}
		if f := n.open[path]; f != nil {
			use(f)
		}
	}
}

// openAndLock skips what another user may have put there, such as a link or a pipe.
func (n *NoteFiles) openAndLock(path string, flags int) {
	f, err := os.OpenFile(path, flags|os.O_RDWR|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return
	}
	// Any other error means that the file system has no locks.
	if !isOwnFile(f) || errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		_ = f.Close()
		return
	}
	n.open[path] = f
}

func isOwnFile(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Geteuid() && stat.Nlink == 1
}
