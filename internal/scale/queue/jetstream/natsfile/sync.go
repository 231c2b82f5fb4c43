package natsfile

import (
	"errors"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"sync"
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
func DeferSyncs(srv *server.Server, stream string) {
	if !slices.Contains(KnownVersions, "v"+server.VERSION) {
		return
	}
	store := storeOf(srv, stream)
	if store == nil {
		return
	}
	files := reflect.ValueOf(store)
	defer lock(files)()
	field(files, "syncOnFlush").Interface().(*atomic.Bool).Store(true)
	field(files, "syncAlways").Interface().(*atomic.Bool).Store(false)
	field(files, "fcfg").Interface().(*server.FileStoreConfig).SyncAlways = false // or a change of the limits would undo the above
}

// storeOf returns the server's file store of a stream, or nil.
func storeOf(srv *server.Server, stream string) server.StreamStore {
	account := reflect.ValueOf(srv.GlobalAccount())
	unlock := lock(account)
	jetStream := reflect.ValueOf(field(account, "js").Elem().Interface())
	unlock()
	if jetStream.IsNil() {
		return nil
	}
	unlock = lock(jetStream)
	found := field(jetStream, "streams").Elem().MapIndex(reflect.ValueOf(stream))
	unlock()
	if !found.IsValid() {
		return nil
	}
	return found.Interface().(interface{ Store() server.StreamStore }).Store()
}

// field returns a pointer to a private field of the struct that owner points to.
func field(owner reflect.Value, name string) reflect.Value {
	f := owner.Elem().FieldByName(name)
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer())
}

func lock(owner reflect.Value) (unlock func()) {
	mu := field(owner, "mu").Interface().(sync.Locker)
	mu.Lock()
	return mu.Unlock
}

// Tail syncs what the server appends to a stream. Unlike the server's own flush, it lets others write meanwhile, so that they can
// share the next sync. It is not safe for concurrent use.
type Tail struct {
	stream Stream
	last   int // the newest block at the previous Sync; the server appends to no older one
}

// NewTail returns the Tail of a stream whose files are synced.
func NewTail(s Stream) *Tail {
	entries, _ := os.ReadDir(s.messageDir()) // without them, the first Sync takes all blocks
	return &Tail{stream: s, last: slices.Max(append(blockNumbers(entries), 0))}
}

// Sync returns when all messages that the server has acknowledged so far are on the disk.
func (t *Tail) Sync() error {
	entries, err := os.ReadDir(t.stream.messageDir())
	if err != nil {
		return err
	}
	for _, n := range blockNumbers(entries) {
		if n < t.last {
			continue
		}
		if err := SyncPath(t.stream.blockPath(n)); err != nil && !errors.Is(err, fs.ErrNotExist) { // the server deletes empty blocks
			return err
		}
		t.last = n
	}
	return nil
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
