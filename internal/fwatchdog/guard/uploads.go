package guard

import (
	"slices"
	"time"
)

const (
	// minLargeBodySize is the shortest body whose length says something about the need.
	minLargeBodySize = 256 << 10
	// defaultMemoryPerBodyByte is reserved for each byte of a large body until the route has been measured. It is enough to
	// decode a JPEG.
	defaultMemoryPerBodyByte = 32
	// The length of a chunked body is unknown. It is assumed to be at least assumedChunkedLength until the body ends, or is
	// still short after shortBodyDetectionDelay. This briefly delays other uploads. So after maxConsecutiveShortBodies short
	// ones in a row, chunked bodies are assumed to be short until they prove large.
	assumedChunkedLength      = 4 << 20
	shortBodyDetectionDelay   = 20 * time.Millisecond
	maxConsecutiveShortBodies = 32
	// A body is slow if its pace after uploadRateWindow shows that it will take longer than slowUploadTime.
	uploadRateWindow = 250 * time.Millisecond
	slowUploadTime   = 2 * time.Second
)

// uploadTracker reserves memory for the large bodies of a route, in proportion to their length.
type uploadTracker struct {
	running []*Ticket
	// next is the first waiting upload that did not fit. Later ones wait behind it, so that shorter ones cannot starve it.
	next *Ticket
	// perByte is the memory that the handler has used and freed for each byte of a body. basis is the body length at which
	// it was measured, or 0 before that. Much shorter bodies are ignored, because a fixed overhead would inflate their
	// ratio.
	perByte, basis float64
	// longestEver is the length of the longest body that has arrived, or that a waiting request has announced.
	longestEver float64
	// short counts the chunked bodies since the last long one.
	short int
	memoryGrowth
}

// memoryGrowth describes how the memory of a route has grown since the handler last freed some.
type memoryGrowth struct {
	from float64 // what the route held at the beginning
	// These are bytes of bodies: the longest one, the most that the handler had at once, and those of ended requests.
	longest, widest, ended float64
	grownPerByte           float64
}

// uploadProgress is what the samples have shown of a running body.
type uploadProgress struct {
	seemsShort bool
	slow       bool
	// exempt means that the upload reserves nothing. It is slow, and either its client is the cause or the handler streams
	// it.
	exempt bool
	// mark is the number of bytes received at the last check of detectStreaming. Since then, low is the least memory that
	// the route has held, and rise is its largest growth.
	mark, low, rise float64
}

// receivedBytes returns how much of a long body the handler has got. It is 0 for a short one.
func receivedBytes(t *Ticket) float64 {
	if n := t.Body.read.Load(); n >= minLargeBodySize {
		return float64(n)
	}
	return 0
}

// reservedLength returns the length for which t reserves memory.
func (u *uploadTracker) reservedLength(t *Ticket) float64 {
	switch {
	case t.Body.complete.Load():
		return receivedBytes(t)
	case t.exempt: // it would keep the others waiting for long
		return 0
	case t.Length >= 0:
		return float64(t.Length)
	case receivedBytes(t) == 0 && (t.seemsShort || u.short > maxConsecutiveShortBodies):
		return 0
	}
	return max(receivedBytes(t), u.basis, assumedChunkedLength)
}

// isMuchSlowerThan reports whether t is a slow upload that will still be arriving long after a body of the given length
// is done.
func (u *uploadTracker) isMuchSlowerThan(t *Ticket, length float64) bool {
	rest := u.reservedLength(t)
	if t.Length >= 0 {
		rest -= receivedBytes(t)
	}
	return t.slow && !t.Body.complete.Load() && distinctSizeRatio*length < rest
}

// totalReservedLength returns the sum of the reserved lengths of the running uploads. Uploads that are much slower than a
// body of length own are left out of the sum, and counted in outlasting.
func (u *uploadTracker) totalReservedLength(own float64) (sum, outlasting float64) {
	for _, t := range u.running {
		if u.isMuchSlowerThan(t, own) {
			outlasting++
		} else {
			sum += u.reservedLength(t)
		}
	}
	return sum, outlasting
}

// mustWaitForEarlierUpload reports whether t must wait behind u.next. It may pass if it will be done before the slow
// upload for which u.next waits.
func (u *uploadTracker) mustWaitForEarlierUpload(t *Ticket) bool {
	return u.next != nil && u.next != t && !slices.ContainsFunc(u.running, func(o *Ticket) bool {
		return u.isMuchSlowerThan(o, u.reservedLength(t)) && !u.isMuchSlowerThan(o, u.reservedLength(u.next))
	})
}

// waitsBehindSlowBody reports whether an upload waits while memory is reserved for a body that has been arriving for slowUploadTime.
func (u *uploadTracker) waitsBehindSlowBody(now time.Time) bool {
	return u.next != nil && slices.ContainsFunc(u.running, func(t *Ticket) bool {
		return u.isMuchSlowerThan(t, 0) && now.Sub(t.start) >= slowUploadTime
	})
}

// lacksMemory reports whether t must wait because its body does not fit beside the running uploads. held is the memory
// that the route already uses, and free is how much more it may take.
func (u *uploadTracker) lacksMemory(t *Ticket, free, held float64) bool {
	own, perByte := u.reservedLength(t), u.perByte
	if own == 0 || u.mustWaitForEarlierUpload(t) {
		return own > 0
	}
	// Once requests have ended, the current growth may be their garbage, and is ignored. It still counts during a slow
	// upload, whose reservation must not shrink just because short requests have passed it.
	if u.ended == 0 || slices.ContainsFunc(u.running, func(o *Ticket) bool { return u.isMuchSlowerThan(o, 0) }) {
		perByte = max(perByte, u.grownPerByte)
	}
	if u.basis == 0 {
		perByte = max(perByte, defaultMemoryPerBodyByte)
	}
	others, outlasting := u.totalReservedLength(own)
	if outlasting == 0 { // the reservations below include the memory that is already held
		free += held
	}
	// While t arrives, each slower upload is assumed to receive as many bytes as t.
	if others == 0 || (others+own+outlasting*own)*perByte <= free {
		return false
	}
	if u.next == nil {
		u.next = t
	}
	u.longestEver = max(u.longestEver, float64(t.Length))
	return true
}

// bodySizeExplainsUsage reports whether the lengths of bodies account for much of the need of a request.
func (u *uploadTracker) bodySizeExplainsUsage(need float64) bool {
	return u.perByte*u.longestEver >= need/2
}

// observe updates the running uploads after a sample. held is the route's memory, and threshold is the memory threshold
// in bytes. A body that exceeds the threshold cannot be kept in memory, so it is assumed to be streamed.
func (u *uploadTracker) observe(held, threshold float64, now time.Time) {
	sum := 0.0
	for _, t := range u.running {
		sum, u.longest = sum+receivedBytes(t), max(u.longest, receivedBytes(t))
		age := now.Sub(t.start)
		t.slow = age >= uploadRateWindow && age.Seconds()*u.reservedLength(t) > slowUploadTime.Seconds()*float64(t.Body.read.Load())
		if t.Body.awaitsClient.Load() {
			t.seemsShort, t.exempt = t.seemsShort || age >= shortBodyDetectionDelay, t.exempt || t.slow
		}
		if age < uploadRateWindow || t.Body.complete.Load() || u.buffersWholeBody(t) {
			continue
		}
		t.exempt = t.exempt || t.slow && float64(t.Length) > threshold
		if t.detectStreaming(receivedBytes(t), held) {
			t.exempt = t.exempt || t.slow
			u.grownPerByte = 0 // the growth was fixed, such as a buffer
		}
	}
	if sum > 0 {
		u.widest, u.longestEver, u.short = max(u.widest, sum), max(u.longestEver, u.longest), 0
	}
	if u.widest > 0 {
		u.grownPerByte = max(u.grownPerByte, (held-u.from)/max(u.widest, u.ended-2*u.widest))
	}
}

// detectStreaming reports whether the handler seems to stream the body: n, the number of bytes received, has doubled
// since the last check, while held has grown by much less. A smaller increase of n would prove nothing, because the bytes
// may only have gone into the buffer of a socket or pipe.
func (p *uploadProgress) detectStreaming(n, held float64) bool {
	p.low = min(p.low, held)
	p.rise = max(p.rise, held-p.low)
	if n < 2*p.mark {
		return false
	}
	streams := p.mark > 0 && distinctSizeRatio*p.rise < n-p.mark
	p.mark, p.low, p.rise = n, held, 0
	return streams
}

// buffersWholeBody reports whether the handler is known to keep bodies of about this length in memory. detectStreaming
// could be wrong about such a handler, which may read the beginning of a body into free heap space or into a file.
func (u *uploadTracker) buffersWholeBody(t *Ticket) bool {
	return distinctSizeRatio*u.perByte >= 1 && u.reservedLength(t) <= distinctSizeRatio*u.basis
}

// recordMemoryPerByte makes the length of t the new basis if it is much longer than the current one. held is the route's
// memory. If the longer body has needed no more memory, the need was a fixed overhead such as a buffer, and perByte
// falls.
func (u *uploadTracker) recordMemoryPerByte(t *Ticket, held float64) {
	if n := receivedBytes(t); n > distinctSizeRatio*u.basis {
		u.perByte, u.basis = min(u.perByte, max(u.perByte*u.basis, held)/n), n
	}
}

// recordHandlerIdle measures the running uploads once the handler's memory has stopped growing.
func (u *uploadTracker) recordHandlerIdle(held float64) {
	for _, t := range u.running {
		if u.basis == 0 || t.Body.complete.Load() {
			u.recordMemoryPerByte(t, held)
		}
	}
}

// recordMemoryFreed is called when the handler has freed memory, which confirms the growth per byte. held is what
// remains.
func (u *uploadTracker) recordMemoryFreed(held float64) {
	if distinctSizeRatio*u.longest >= u.basis {
		u.perByte = max(u.perByte, u.grownPerByte)
	}
	u.memoryGrowth = memoryGrowth{from: held}
}

// add starts a request.
func (u *uploadTracker) add(t *Ticket) {
	if t.Body == nil {
		return
	}
	u.endWait(t)
	u.running = append(u.running, t)
	if t.Length < 0 {
		u.short++
	}
}

// endRequest ends a request. held is the recent peak of the route's memory.
func (u *uploadTracker) endRequest(t *Ticket, held float64) {
	if t.Body == nil {
		return
	}
	u.remove(t)
	n := receivedBytes(t)
	if n == 0 {
		return
	}
	u.recordMemoryPerByte(t, held)
	if distinctSizeRatio*held < n*u.perByte {
		u.perByte *= estimateDecayFactor
	}
	u.ended, u.longest, u.widest, u.short = u.ended+n, max(u.longest, n), max(u.widest, n), 0
}

func (u *uploadTracker) remove(t *Ticket) {
	u.running = slices.DeleteFunc(u.running, func(other *Ticket) bool { return other == t })
}

func (u *uploadTracker) endWait(t *Ticket) {
	if u.next == t {
		u.next = nil
	}
}
