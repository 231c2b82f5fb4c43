// Package logs writes log lines without delaying the goroutine that logs: Write
// copies them into a buffer, which is written at most 50 ms later, or within a second
// for Batched. Lines that nobody reads are dropped.
package logs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

const (
	// maxBufferSize is the size of each of the two buffers: one is filled while the
	// other is written. It holds the access log of about 10,000 requests.
	maxBufferSize = 1 << 20
	// flushDelay is how long a line may stay in the buffer. While lines keep coming, it is busyFlushDelay,
	// because each write interrupts the requests.
	flushDelay, busyFlushDelay = 5 * time.Millisecond, 50 * time.Millisecond
	// After maxConsecutiveWrites writes without a pause of batchDelay, the lines of Batched wait that long. At a few
	// lines per second, a write for each would cost as much as its request.
	maxConsecutiveWrites, batchDelay = 5, time.Second
	// A buffer of flushSize bytes is written without delay: it fills a pipe. It is also the most that the
	// sink gets in one write.
	flushSize = 64 << 10
	// stallTimeout is how long one write may take until the sink counts as stalled.
	// Log collectors may pause for a moment.
	stallTimeout = time.Second
	// closeTimeout limits the wait for a stalled sink at the end of the program.
	closeTimeout = 2 * time.Second
)

type flushUrgency int

const (
	flushBatched flushUrgency = iota + 1
	flushSoon
	flushNow
)

// ErrStalled is returned by Close if the sink did not accept the last lines.
var ErrStalled = errors.New("the log output is not read: its last lines are lost")

// Writer buffers lines for a sink. Create it with New. All methods are safe for
// concurrent use.
//
// The sink receives each Write completely, in order, and never mixed with others.
// If the buffer is full, Write waits, but not for a sink that is stalled. Lines that
// are dropped then, or lost because the sink fails, are counted. The Writer continues
// with the next ones. Err and Close return the first error.
type Writer struct {
	// OnDropped, if set, is called with the number of lost lines when the sink works
	// again. It may write to this Writer. Set it before the first Write.
	OnDropped func(lines uint64)

	sink  io.Writer
	timer *time.Timer // calls onFlushTimer
	stall *time.Timer // wakes up Writes when the sink is stalled
	// stallTimeout is the constant, except in tests.
	stallTimeout time.Duration

	// order is held by one Write at a time, also while it waits for space. So a Write
	// larger than the buffer stays in one piece, and waiting Writes are woken one by
	// one.
	order sync.Mutex

	mu      sync.Mutex // locked after order; guards the fields below
	written sync.Cond  // signals that a buffer was written, or that the sink is stalled
	buffer  []byte
	spare   []byte       // the other buffer, empty; nil while it is written
	writing bool         // a goroutine is in sink.Write
	since   time.Time    // when that call began
	streak  int          // number of writes since a pause of batchDelay
	needed  flushUrgency // of buffer; 0 if it is empty
	timed   flushUrgency // for which the timer is set, or 0

	in, out uint64 // bytes accepted, and bytes given to the sink
	closed  bool
	err     error // the first error of the sink

	dropped, reported uint64 // lines lost, and how many of them were passed to OnDropped
}

// New returns a Writer for sink. Nothing else should write to sink. Call Close to
// write the remaining lines.
func New(sink io.Writer) *Writer {
	w := &Writer{sink: sink, spare: []byte{}, stallTimeout: stallTimeout}
	w.written.L = &w.mu
	w.timer = time.AfterFunc(time.Hour, w.onFlushTimer)
	w.timer.Stop()
	w.stall = time.AfterFunc(time.Hour, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.written.Broadcast()
	})
	w.stall.Stop()
	return w
}

// Write buffers p, which consists of one or more whole lines. It blocks only while
// the buffer is full and the sink is not stalled. It returns len(p) and nil even if the
// lines are lost, because a program must not fail if it cannot log. After Close it
// returns os.ErrClosed.
func (w *Writer) Write(p []byte) (int, error) { return w.appendToBuffer(p, flushSoon) }

// Batched returns a writer for lines that may wait for a second while they keep coming, such as an access log.
// They stay in order with those of Write.
func (w *Writer) Batched() io.Writer { return batchedWriter{w} }

type batchedWriter struct{ w *Writer }

func (b batchedWriter) Write(p []byte) (int, error) { return b.w.appendToBuffer(p, flushBatched) }

func (w *Writer) appendToBuffer(p []byte, u flushUrgency) (int, error) {
	w.order.Lock()
	defer w.order.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return 0, os.ErrClosed
	}
	for rest := p; len(rest) > 0; {
		n := min(len(rest), maxBufferSize)
		if !w.awaitSpace(n) {
			w.drop(rest)
			if len(rest) < len(p) { // a part was buffered
				w.buffer = append(w.buffer, '\n')
				w.in++
				w.needed = max(w.needed, u)
			}
			break
		}
		w.buffer = append(w.buffer, rest[:n]...)
		w.in += uint64(n)
		rest, w.needed = rest[n:], max(w.needed, u)
		w.scheduleFlush()
	}
	return len(p), nil
}

// Shrink releases the buffers that are empty. They otherwise keep the size of the largest burst.
func (w *Writer) Shrink() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.buffer) == 0 {
		w.buffer = nil
	}
	if !w.writing {
		w.spare = []byte{}
	}
}

// awaitSpace returns true when the buffer has space for n bytes, and false if the sink
// is stalled. The caller holds mu.
func (w *Writer) awaitSpace(n int) (hasSpace bool) {
	for len(w.buffer)+n > maxBufferSize {
		if w.writing && time.Since(w.since) >= w.stallTimeout {
			return false
		}
		w.written.Wait()
	}
	return true
}

// drop counts the lines of p as lost. The caller holds mu.
func (w *Writer) drop(p []byte) {
	w.dropped += uint64(max(1, bytes.Count(p, []byte("\n"))))
}

// Dropped returns how many lines were lost.
func (w *Writer) Dropped() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped
}

// Flush returns when the sink has received everything that was written before. It
// waits for a stalled sink.
func (w *Writer) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.flushUntil(w.in)
}

// Close writes everything to the sink and returns its first error, or ErrStalled after
// two seconds. A Write that waits for space is completed; later ones return
// os.ErrClosed. Close does not close the sink. It may be called more than once.
func (w *Writer) Close() error {
	w.order.Lock()
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.order.Unlock()
	flushed := make(chan struct{})
	go func() {
		w.Flush()
		close(flushed)
	}()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case <-flushed:
		w.timer.Stop()
		return w.Err()
	case <-timeout.C:
		return ErrStalled
	}
}

// Err returns the first error of the sink.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// scheduleFlush sets the timer. The caller holds mu.
func (w *Writer) scheduleFlush() {
	if len(w.buffer) >= flushSize {
		w.needed = flushNow
	}
	if w.writing || w.needed <= w.timed { // write calls schedule again
		return
	}
	sinceWrite := time.Since(w.since)
	if sinceWrite >= batchDelay {
		w.streak = 0
	}
	w.timed = w.needed
	switch {
	case w.needed == flushNow:
		w.timer.Reset(0)
	case w.needed == flushBatched && w.streak >= maxConsecutiveWrites:
		w.timer.Reset(batchDelay - sinceWrite)
	default:
		w.timer.Reset(max(flushDelay, busyFlushDelay-sinceWrite))
	}
}

func (w *Writer) onFlushTimer() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timed = 0
	if !w.writing {
		w.writeToSink()
	}
}

// flushUntil returns when the sink has received the first n bytes. The caller holds
// mu.
func (w *Writer) flushUntil(n uint64) {
	for w.out < n {
		if w.writing {
			w.written.Wait()
		} else {
			w.writeToSink()
		}
	}
}

// writeToSink passes one buffer to the sink. The caller holds mu, which is unlocked
// meanwhile, and has checked that writing is false.
func (w *Writer) writeToSink() {
	if len(w.buffer) == 0 {
		return
	}
	full := w.buffer
	w.buffer, w.spare, w.writing = w.spare, nil, true
	w.needed, w.streak = 0, w.streak+1
	for rest := full; len(rest) > 0; {
		piece := rest[:min(len(rest), flushSize)]
		w.since = time.Now()
		w.stall.Reset(w.stallTimeout)
		w.mu.Unlock()

		n, err := w.sink.Write(piece)
		if err == nil && n < len(piece) {
			err = io.ErrShortWrite
		}

		w.mu.Lock()
		if err != nil {
			w.drop(rest[max(0, n):])
			if w.err == nil {
				w.err = err
			}
			break
		}
		rest = rest[n:]
		if lost := w.dropped - w.reported; lost > 0 && w.OnDropped != nil {
			w.reported = w.dropped
			go w.OnDropped(lost)
		}
	}
	w.stall.Stop()
	w.out += uint64(len(full))
	w.spare, w.writing = full[:0], false
	if len(w.buffer) > 0 {
		w.scheduleFlush()
	}
	w.written.Broadcast()
}
