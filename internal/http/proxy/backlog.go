package proxy

import (
	"net/http"
	"sync"
	"time"
)

// slowWriteThreshold is the duration of a write that shows a slow client.
const slowWriteThreshold = 100 * time.Millisecond

// backlogWatcher limits the memory of an HTTP/2 response without a length. While a write to the client waits, an unknown
// number of bytes piles up in net/http or the kernel. Mostly there are none, because a busy client is also
// late for short messages. So the response reserves them only if the memory is nearly full, and is cut if they do not fit.
//
// A nil backlogWatcher does nothing.
type backlogWatcher struct {
	// These are used only between beginWrite and endWrite.
	request      *Request
	w            http.ResponseWriter
	stopUpstream func(cause error) // may be nil

	mu        sync.Mutex
	timer     *time.Timer
	isWriting bool
	// stopWatching is set while a slow write watches the memory.
	stopWatching func() bool
	err          error
}

func (b *backlogWatcher) beginWrite() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isWriting = true
	if b.timer == nil {
		b.timer = time.AfterFunc(slowWriteThreshold, b.watchMemory)
	} else {
		b.timer.Reset(slowWriteThreshold)
	}
}

// endWrite returns the cause if the response was cut. It may be called without a write.
func (b *backlogWatcher) endWrite() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isWriting {
		b.isWriting = false
		b.timer.Stop()
	}
	if b.stopWatching != nil {
		b.stopWatching()
		b.stopWatching = nil
	}
	return b.err
}

func (b *backlogWatcher) watchMemory() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isWriting && b.stopWatching == nil {
		b.stopWatching = b.request.Memory.AfterNearlyFull(b.reserveOrCut)
	}
}

func (b *backlogWatcher) reserveOrCut() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stopWatching == nil || b.err != nil {
		return
	}
	b.err = b.request.reserveTransferBuffer(MaxTransferBufferSize)
	if b.err != nil {
		_ = http.NewResponseController(b.w).SetWriteDeadline(time.Unix(1, 0))
		if b.stopUpstream != nil {
			b.stopUpstream(b.err)
		}
	}
}
