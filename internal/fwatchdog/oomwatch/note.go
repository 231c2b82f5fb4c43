package oomwatch

import (
	"encoding/json"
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
	// Several means that several requests were running then, and Limited that the limit applied.
	Several bool `json:"several"`
	Limited bool `json:"limited"`
	// Kill is the last kill that has counted.
	Kill time.Time `json:"kill,omitzero"`
}

// noteSize is the size of each file. With a fixed size, one write replaces the note, and a kill cannot leave half of it.
const noteSize = 256

// NoteFiles keeps a note in several directories, because no single one outlives every kind of restart: a pod keeps /dev/shm,
// even with a read-only root, and Docker keeps /tmp. A directory that cannot be used is ignored, and other users may share one.
type NoteFiles struct{ paths []string }

// NewNoteFiles returns the files of one fwatchdog. Its identity must stay the same through a restart, and differ from that of
// others that share a directory.
func NewNoteFiles(identity string, directories ...string) *NoteFiles {
	hash := fnv.New64a()
	_, _ = io.WriteString(hash, identity)
	name := fmt.Sprintf(".fwatchdog-%016x", hash.Sum64())
	files := new(NoteFiles)
	for _, directory := range directories {
		files.paths = append(files.paths, filepath.Join(directory, name))
	}
	return files
}

// read returns the newest note, or the zero value.
func (n *NoteFiles) read() (newest note) {
	n.each(os.O_RDONLY, func(f *os.File) {
		var found note
		if json.NewDecoder(io.LimitReader(f, noteSize)).Decode(&found) == nil && found.At.After(newest.At) {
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
	n.each(os.O_WRONLY|os.O_CREATE, func(f *os.File) { _, _ = f.Write(text) })
}

func (n *NoteFiles) remove() {
	n.each(os.O_RDONLY, func(f *os.File) { _ = os.Remove(f.Name()) })
}

// each opens the files one after the other. It skips what another user may have put there, such as a link or a pipe.
func (n *NoteFiles) each(flags int, use func(*os.File)) {
	for _, path := range n.paths {
		f, err := os.OpenFile(path, flags|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
		if err != nil {
			continue
		}
		if isOwnFile(f) {
			use(f)
		}
		_ = f.Close()
	}
}

func isOwnFile(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Geteuid() && stat.Nlink == 1
}
