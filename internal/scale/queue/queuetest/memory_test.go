package queuetest_test

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestMemory(t *testing.T) {
	queuetest.TestStore(t, func(t *testing.T, lease time.Duration) storage.Store {
		return queuetest.NewMemory(queuetest.Config{Lease: lease, Window: time.Hour, CanPutOnce: true}).Store()
	})
}
