package call

import (
	"io"
	"sync/atomic"
	"time"
)

// progressEpoch lets a progress store monotonic times as integers.
var progressEpoch = time.Now()

// progressTracker records when data of a request or of its response has last moved. It replaces the body of
// the request. All methods are safe for concurrent use.
type progressTracker struct {
	body io.ReadCloser // of the request; nil if it has none
	last atomic.Int64  // time since progressEpoch
	// writes is the number of writes to the client that are in progress. An upgraded connection
	// is a write that does not end.
	writes   atomic.Int32
	reading  atomic.Bool // a read of body is in progress
	received atomic.Bool // body was read to its end
	failed   atomic.Bool // a read of body has failed
}

// RecordProgress records that data has moved. Runners call it for output that they buffer or discard.
func (f *progressTracker) RecordProgress() { f.recordProgressAt(time.Since(progressEpoch)) }

func (f *progressTracker) recordProgressAt(sinceEpoch time.Duration) { f.last.Store(int64(sinceEpoch)) }

func (f *progressTracker) idleFor() time.Duration {
	return time.Since(progressEpoch) - time.Duration(f.last.Load())
}

func (f *progressTracker) beginWrite() { f.writes.Add(1) }

func (f *progressTracker) endWrite() {
	f.RecordProgress()
	f.writes.Add(-1)
}

// uploading reports whether a part of the request's body has not been read yet.
func (f *progressTracker) uploading() bool { return f.body != nil && !f.received.Load() }

// awaitsClient reports whether the request needs a part of its body that the client has not sent.
func (f *progressTracker) awaitsClient() bool { return f.reading.Load() || f.failed.Load() }

// progressBody is the body of a request whose flow is recorded.
type progressBody progressTracker

func (b *progressBody) Read(p []byte) (int, error) {
	b.reading.Store(true)
	n, err := b.body.Read(p)
	(*progressTracker)(b).RecordProgress()
	if err == io.EOF {
		b.received.Store(true)
	} else if err != nil {
		b.failed.Store(true)
	}
	b.reading.Store(false)
	return n, err
}

func (b *progressBody) Close() error { return b.body.Close() }
