package gateway

import (
	"net/http"
	"sync/atomic"

	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
)

// The memory.Budget measures what these estimates miss, but that only stops further requests. So they must include all that a
// request takes later without asking: thousands can wait for a function, and then grow at once.
const (
	// requestOverhead is for the stack and the state of a request, and fieldOverhead for each field of its header.
	requestOverhead = 24 << 10
	fieldOverhead   = 96
	// responseOverhead is for the buffers through which a response is copied.
	responseOverhead = 16 << 10
	// bodyOverhead is for the rounding of a short body's buffer, or for the stack and the small buffer that copy a long one.
	bodyOverhead = 16 << 10
	// maxUnaskedGrowth keeps a short request repeatable, however full the memory is.
	maxUnaskedGrowth = 4 << 10
	// unreadBodySize is how much of a body the kernel receives while nobody reads it.
	unreadBodySize = 128 << 10
)

// requestSize estimates the memory of a request whose body is not read yet.
func requestSize(r *http.Request) memory.Size {
	s := unreadSize(r)
	s.Heap += sizeWithoutBody(r)
	return s
}

func sizeWithoutBody(r *http.Request) int64 {
	head := len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			head += len(name) + len(value) + fieldOverhead/2
		}
	}
	return requestOverhead + 2*int64(head) // the pod gets a copy
}

// unreadSize estimates the memory of a body that nobody reads.
func unreadSize(r *http.Request) (s memory.Size) {
	switch {
	case r.ProtoMajor > 1:
		s.Heap = min(max(0, r.ContentLength), 2*unreadBodySize)
	case r.ContentLength < 0 || r.ContentLength > proxy.DefaultMaxBuffered:
		s.Sockets = unreadBodySize
	}
	return s
}

// noMemoryError also closes the connection after the response, because that takes memory too.
func noMemoryError(w http.ResponseWriter, r *http.Request) *ErrorResponse {
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
	}
	return errNoMemory
}

var errNoMemory = newError(reasonOutOfResources, "weir has no memory left for further requests; try again later, or raise its memory limit")

// ReserveLookup reserves the memory for a request that reads up to size bytes from the store. If there is none, it responds with 503.
func (g *Gateway) ReserveLookup(w http.ResponseWriter, r *http.Request, size int64) (_ *memory.Reservation, ok bool) {
	reservation, s := &memory.Reservation{Account: g.lookups}, requestSize(r)
	s.Heap += size
	if !reservation.TryAdd(s) {
		WriteError(w, noMemoryError(w, r))
		return nil, false
	}
	return reservation, true
}

// connectionMemory is what a request or TCP connection holds. It implements proxy.Memory.
type connectionMemory struct {
	own, forwarded, buffers memory.Reservation
	// transfer is the largest size that the request has reserved for a long body.
	transfer atomic.Int64
	// upload is what the request has reserved for its body before it began.
	upload memory.Size
	// uploadHasBuffer is false if the body's buffer is reserved as it grows.
	uploadHasBuffer bool
}

func (m *connectionMemory) admit(d *dispatch.Dispatcher, s memory.Size) (fits bool) {
	m.own.Account, m.buffers.Account = d.Memory.Requests, d.Memory.Buffers
	return m.own.TryAdd(s)
}

// beginWait is called before the first wait for a slot, and endWait after it. A request that finds nobody waiting may get a
// slot at once, so the memory for waiting requests does not apply to it.
func (m *connectionMemory) beginWait(d *dispatch.Dispatcher, w *dispatch.Waiter) (fits bool) {
	if d.Load().Queued == 0 || m.own.TryMoveTo(d.Memory.Waiting) {
		return true
	}
	if !d.MakeRoomFor(w) {
		return false
	}
	m.own.MoveTo(d.Memory.Waiting)
	return true
}

func (m *connectionMemory) endWait(d *dispatch.Dispatcher) { m.own.MoveTo(d.Memory.Requests) }

func (m *connectionMemory) ChangeBuffers(delta int64) (ok bool) {
	return m.buffers.TryAdd(memory.Size{Heap: delta})
}

func (m *connectionMemory) ChangeSockets(delta int64) (ok bool) {
	return m.own.TryGrow(memory.Size{Sockets: delta})
}

func (m *connectionMemory) AfterNearlyFull(f func()) (stop func() bool) {
	return m.buffers.Account.Budget().AfterNearlyFull(f)
}

// releaseUpload is proxy.Request.OnUploadEnd. The body may have been short, and the response may take hours.
func (m *connectionMemory) releaseUpload(buffered int) {
	if m.upload == (memory.Size{}) {
		return
	}
	change := memory.Size{Heap: -m.upload.Heap}
	if m.uploadHasBuffer {
		change.Heap += min(int64(buffered), m.upload.Heap)
	}
	if wasShort := buffered > 0; wasShort && m.transfer.CompareAndSwap(m.upload.Sockets, 0) {
		change.Sockets = -m.upload.Sockets
	}
	m.own.Add(change)
}

func (m *connectionMemory) release() {
	m.own.Release()
	m.forwarded.Release()
	m.buffers.Release()
}

// admitToMemory reserves the memory of a client's request. The queue does that for its calls.
func (inv *invocation) admitToMemory() error {
	if inv.isAsync() {
		inv.memory.buffers.Account = inv.dispatcher.Memory.CallBuffers
		return nil
	}
	s := unreadSize(inv.r)
	if n := inv.r.ContentLength; n >= 0 {
		s.Heap += min(n, proxy.DefaultMaxBuffered) + min(n/2, bodyOverhead)
	} else {
		s.Heap += bodyOverhead
	}
	inv.memory.upload, inv.memory.uploadHasBuffer = s, !reservesBodyLate(inv.r)
	s.Heap += sizeWithoutBody(inv.r)
	if !inv.memory.admit(inv.dispatcher, s) {
		return noMemoryError(inv.w, inv.r)
	}
	inv.memory.transfer.Store(s.Sockets)
	return nil
}

// reservesBodyLate is true for a body without a length, because most of these are short.
// With HTTP/2, httpserver.Server.AwaitMemory limits what arrives before it is read.
func reservesBodyLate(r *http.Request) bool { return r.ContentLength < 0 }

// reserveBodyBuffer is proxy.Request.OnBuffer.
func (inv *invocation) reserveBodyBuffer(delta int) error {
	if err := inv.dispatcher.ReserveBufferBytes(delta); err != nil || inv.isAsync() || !reservesBodyLate(inv.r) {
		return err
	}
	if s := (memory.Size{Heap: int64(delta)}); delta <= maxUnaskedGrowth {
		inv.memory.own.Add(s)
	} else if !inv.memory.own.TryGrow(s) {
		_ = inv.dispatcher.ReserveBufferBytes(-delta)
		return errNoMemory
	}
	return nil
}

// reserveForwarding is called when a request has its first slot. Later, it could only be cut.
func (inv *invocation) reserveForwarding() (fits bool) {
	if inv.isAsync() {
		return true
	}
	m := &inv.memory
	m.forwarded.Account = inv.dispatcher.Memory.Forwarded
	s := memory.Size{Heap: responseOverhead}
	if inv.r.ProtoMajor > 1 && reservesBodyLate(inv.r) { // net/http has another buffer and stack for it
		s.Heap += bodyOverhead
	}
	if !m.forwarded.TryAdd(s) {
		return false
	}
	n := inv.r.ContentLength
	return n <= proxy.DefaultMaxBuffered || inv.reserveTransfer(min(n, proxy.MaxTransferBufferSize)) == nil
}

// reserveTransfer is proxy.Request.OnTransfer.
func (inv *invocation) reserveTransfer(size int64) error {
	if inv.isAsync() {
		return nil
	}
	m := &inv.memory
	for held := m.transfer.Load(); size > held; held = m.transfer.Load() {
		more := memory.Size{Sockets: size - held}
		if inv.r.ProtoMajor > 1 { // its windows are on the heap
			more = memory.Size{Heap: more.Sockets / 2, Sockets: more.Sockets / 2}
		}
		if !m.transfer.CompareAndSwap(held, size) || m.own.TryGrow(more) {
			continue
		}
		if proxy.Idempotent(inv.r.Method) {
			return errNoMemory
		}
		return newError(reasonConnectionLost, "function %s may have handled the request, but weir has no memory left for its long body; raise weir's memory limit", inv.dispatcher.Name())
	}
	return nil
}
