package natsfile

import (
	"reflect"
	"slices"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// Store is the file store of a stream in a running server. Its methods use the server's private fields, and do nothing if the
// version of the server is unknown or the stream does not exist.
type Store struct {
	// files points to the server's fileStore, or is invalid.
	files reflect.Value
}

// StoreOf returns the Store of a stream. It is valid until the server stops.
func StoreOf(srv *server.Server, stream string) Store {
	if !isKnownVersion() {
		return Store{}
	}
	account := reflect.ValueOf(srv.GlobalAccount())
	unlock := lock(account)
	jetStream := reflect.ValueOf(field(account, "js").Elem().Interface())
	unlock()
	if jetStream.IsNil() {
		return Store{}
	}
	unlock = lock(jetStream)
	found := field(jetStream, "streams").Elem().MapIndex(reflect.ValueOf(stream))
	unlock()
	if !found.IsValid() {
		return Store{}
	}
	return Store{files: reflect.ValueOf(found.Interface().(interface{ Store() server.StreamStore }).Store())}
}

// HasStream reports whether the server has opened a stream. It is true for an unknown version of the server.
func HasStream(srv *server.Server, stream string) bool {
	return !isKnownVersion() || StoreOf(srv, stream).files.IsValid()
}

func isKnownVersion() bool { return slices.Contains(KnownVersions, "v"+server.VERSION) }

// fieldIndexes has the index of each field that was used, by its fieldKey. A search by name would take most of the time of Store.Loaded.
var fieldIndexes sync.Map

type fieldKey struct {
	owner reflect.Type
	name  string
}

// field returns a pointer to a private field of the struct that owner points to.
func field(owner reflect.Value, name string) reflect.Value {
	key := fieldKey{owner: owner.Type(), name: name}
	index, ok := fieldIndexes.Load(key)
	if !ok {
		found, _ := owner.Type().Elem().FieldByName(name)
		index = found.Index
		fieldIndexes.Store(key, index)
	}
	f := owner.Elem().FieldByIndex(index.([]int))
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer())
}

func lock(owner reflect.Value) (unlock func()) {
	mu := field(owner, "mu").Interface().(sync.Locker)
	mu.Lock()
	return mu.Unlock
}
