package gateway

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
)

const (
	// assumedBodySize counts for a body without a Content-Length, until it has been read. In 128 MiB, only about 35 slow
	// ones thus begin in a second. If more began, long ones would be rejected halfway instead of waiting.
	assumedBodySize = 1 << 20
	// After slowUploadTime, a body that is still arriving counts like that of any request, and no longer keeps other calls waiting.
	slowUploadTime = time.Second
	// maxSubmitWait is how long a new call waits for those before it to be stored.
	maxSubmitWait = 10 * time.Second
)

// SubmitMemory is the memory of one new call. Calls wait for a slow store with their bodies in memory, and if there is no more, before their bodies are read.
type SubmitMemory struct {
	request, body, copies memory.Reservation
	slow                  *time.Timer // nil for a small body
	mu                    sync.Mutex  // keeps slow from adding to a released request, and guards the rest
	isSlow                bool
	received              int64 // of a body without a length
}

// Reserve waits for the memory to read the call. Release must follow, also after an error.
func (m *SubmitMemory) Reserve(w http.ResponseWriter, r *http.Request, accounts *dispatch.MemoryAccounts) error {
	m.request.Account, m.body.Account, m.copies.Account = accounts.Submissions, accounts.NewCalls, accounts.NewCallCopies
	s, size := requestSize(r), r.ContentLength
	if size < 0 {
		size = assumedBodySize
	}
	if size <= memory.MaxSmallWrite {
		s.Heap, size = s.Heap+2*size, 0
	}
	if !m.request.TryAdd(s) {
		return noMemoryError(w, r)
	}
	if size == 0 {
		return nil
	}
	if err := waitForStore(r.Context(), m.body.Wait, size); err != nil {
		return err
	}
	m.slow = time.AfterFunc(slowUploadTime, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		held := m.body.Release()
		if r.ContentLength < 0 {
			held.Heap = min(held.Heap, m.received)
		}
		m.request.Add(held)
		m.isSlow = true
	})
	if r.ContentLength < 0 {
		r.Body = &growingBody{ReadCloser: r.Body, memory: m}
	}
	return nil
}

// growingBody reserves the memory for a body without a length as it arrives, once it is slow or exceeds assumedBodySize.
type growingBody struct {
	io.ReadCloser
	memory *SubmitMemory
}

func (b *growingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	m := b.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	m.received += int64(n)
	if isAssumed := !m.isSlow && m.received <= assumedBodySize; !isAssumed && !m.request.TryGrow(memory.Size{Heap: int64(n + n/2)}) { // its buffer grows by half
		return 0, errNoMemory
	}
	return n, err
}

// ReserveCopies waits for the memory to store a body of this size, which has been read.
func (m *SubmitMemory) ReserveCopies(ctx context.Context, size int64) error {
	if m.slow != nil && m.slow.Stop() {
		m.body.Release()
		m.body.Add(memory.Size{Heap: size})
	}
	if size <= memory.MaxSmallWrite {
		return nil
	}
	return waitForStore(ctx, m.copies.WaitToWrite, size)
}

func waitForStore(ctx context.Context, wait func(context.Context, int64) error, size int64) error {
	ctx, cancel := context.WithTimeout(ctx, maxSubmitWait)
	defer cancel()
	if wait(ctx, size) != nil {
		return &ErrorResponse{
			Status: http.StatusServiceUnavailable, Reason: contract.ErrorQueueAway, RetryAfter: retryAfterStartSeconds,
			Text: "the call was not accepted because too many others wait for the store of asynchronous calls; try again later",
		}
	}
	return nil
}

// Release gives all back.
func (m *SubmitMemory) Release() {
	if m.slow != nil {
		m.slow.Stop()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.copies.Release()
	m.body.Release()
	m.request.Release()
}
