package jetstream

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestStoreEmbedded(t *testing.T) {
	t.Parallel()
	queuetest.TestStore(t, func(t *testing.T, lease time.Duration) storage.Store {
		return open(t, Config{Dir: t.TempDir(), Lease: lease, Window: time.Hour})
	})
}

//test:slow
func TestStoreExternal(t *testing.T) {
	t.Parallel()
	o := startNATS(t, "")
	var stores atomic.Int32
	queuetest.TestStore(t, func(t *testing.T, lease time.Duration) storage.Store {
		return openAt(t, Config{URL: o.URL, Name: fmt.Sprintf("weir-%d", stores.Add(1)), Lease: lease, Window: time.Hour, MaxBytes: 1 << 30, RecordBytes: 1 << 26, LetterBytes: 1 << 26})
	})
}
