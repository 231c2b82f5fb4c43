package api

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
)

// New calls wait for a slow store with their bodies in memory. Beyond maxSubmitMemory, they wait before their bodies are read.

const (
	// maxSubmitMemory is twice what the calls that wait for room in a full queue may take.
	maxSubmitMemory = 128 << 20
	// submitOverhead is about the memory of a request without its body.
	submitOverhead = 16 << 10
	// A call with up to maxUncountedBody never waits. That would save little, because its connection takes about as much.
	maxUncountedBody = submitOverhead
	// assumedBodySize counts for a body without a Content-Length, until it has been read.
	assumedBodySize = 1 << 20
	// After slowUploadTime, a body that is still arriving no longer keeps others waiting. The gateway limits such uploads.
	slowUploadTime = time.Second
)

// submitReservation is the memory of one new call.
type submitReservation struct {
	memory *semaphore.Weighted
	bytes  int64
	slow   *time.Timer // nil for a small body, and once the body has been read
}

// reserveSubmit waits for memory. Unless it fails, call release afterwards.
func reserveSubmit(ctx context.Context, memory *semaphore.Weighted, contentLength int64) (*submitReservation, error) {
	if contentLength < 0 {
		contentLength = assumedBodySize
	}
	if contentLength <= maxUncountedBody {
		return &submitReservation{memory: memory}, nil
	}
	bytes := min(contentLength+submitOverhead, maxSubmitMemory/4)
	if !memory.TryAcquire(bytes) {
		ctx, cancel := context.WithTimeout(ctx, queueOperationTimeout)
		defer cancel()
		if memory.Acquire(ctx, bytes) != nil {
			return nil, storeUnavailableResponse("queue_away", "the call was not accepted because too many others wait for the store of asynchronous calls; try again later")
		}
	}
	return &submitReservation{memory, bytes, time.AfterFunc(slowUploadTime, func() { memory.Release(bytes) })}, nil
}

// bodyRead gives back what a body of this size does not need.
func (r *submitReservation) bodyRead(size int) {
	if r.slow != nil && !r.slow.Stop() {
		r.bytes = 0
	}
	r.slow = nil
	surplus := max(0, r.bytes-int64(size)-submitOverhead)
	r.bytes -= surplus
	r.memory.Release(surplus)
}

func (r *submitReservation) release() {
	if r.slow == nil || r.slow.Stop() {
		r.memory.Release(r.bytes)
	}
}
