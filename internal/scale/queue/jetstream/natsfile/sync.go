package natsfile

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"

	"github.com/nats-io/nats-server/v2/server"
)

// A single server syncs either each message by itself, or nothing until its timer fires. With the timer, it also replaces blocks
// and descriptions by copies that it has not synced, so a power failure can empty a file that weir has synced.
//
// For the streams of a cluster it has a third mode, which syncs all but the appended messages. No option selects that mode, so
// DeferSyncs sets its private fields. The server writes a message to its file before it acknowledges it, and Tail syncs that file.

// DeferSyncs makes a server with SyncAlways leave the syncs of a stream's messages to a Tail, until the server stops. An unknown
// version of the server goes on to sync each message.
func (s Store) DeferSyncs() {
	if !s.files.IsValid() {
		return
	}
	defer lock(s.files)()
	field(s.files, "syncOnFlush").Interface().(*atomic.Bool).Store(true)
	field(s.files, "syncAlways").Interface().(*atomic.Bool).Store(false)
	field(s.files, "fcfg").Interface().(*server.FileStoreConfig).SyncAlways = false // or a change of the limits would undo the above
}

// Tail syncs what the server appends to a stream. Unlike the server's own flush, it lets others write meanwhile, so that they can
// share the next sync. It is not safe for concurrent use.
type Tail struct {
	stream Stream
	last   int // the newest block at the previous Sync; the server appends to no older one
	// file is that block, or nil. It stays open, because Linux does not tell a file that is opened later of a failed write which it
	// has reported to the server.
	file *os.File
}

// NewTail returns the Tail of a stream whose files are synced.
func NewTail(s Stream) *Tail {
	entries, _ := os.ReadDir(s.messageDir()) // without them, the first Sync takes all blocks
	t := &Tail{stream: s, last: slices.Max(append(blockNumbers(entries), 0))}
	_ = t.open(t.last) // Sync tries again
	return t
}

// Sync returns when all messages that the server has acknowledged so far are on the disk. After an error, it must not be trusted again.
func (t *Tail) Sync() error {
	entries, err := os.ReadDir(t.stream.messageDir())
	if err != nil {
		return err
	}
	for _, n := range blockNumbers(entries) {
		if n < t.last {
			continue
		}
		err := t.open(n)
		if err == nil {
			err = t.file.Sync()
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the server deletes empty blocks
			return err
		}
		t.last = n
	}
	return nil
}

// open makes a block the open file, unless it is already. The server replaces the file of a block that it compacts.
func (t *Tail) open(block int) (err error) {
	path := t.stream.blockPath(block)
	wanted, err := os.Stat(path)
	if err != nil {
		return err
	}
	if current, err := t.file.Stat(); err == nil && os.SameFile(current, wanted) {
		return nil
	}
	t.Close()
	t.file, err = os.Open(path)
	return err
}

// Close releases the open file.
func (t *Tail) Close() {
	_ = t.file.Close() // it was only read, or is nil
	t.file = nil
}

// SyncPath syncs a file or a directory.
func SyncPath(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}
