package guard

import (
	"io"
	"math"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

const (
	thumbnail = 20 << 10
	photo     = 3 << 20
	// socketBuffer is how far a body can be ahead of a slow handler.
	socketBuffer = 2 << 20
)

func (m *containerModel) withBody(r Request) Request {
	r.Length = m.length
	if m.chunked {
		r.Length = -1
	}
	if m.chunked || m.length >= minLargeBodySize {
		r.Body = &CountingBody{length: m.length}
	}
	return r
}

// receive passes the handler what the client has sent by now.
func (m *containerModel) receive(r modelRequest) {
	b := r.ticket.Body
	if b == nil {
		return
	}
	n := m.taken(b, m.now.Sub(r.start))
	if m.slowHandler { // the buffer is filled whenever half of it is free
		n = min(b.length, n-n%(socketBuffer/2)+socketBuffer)
	}
	b.read.Store(n)
	b.complete.Store(n == b.length)
	b.awaitsClient.Store(n < b.length && !m.slowHandler)
}

// taken returns how much of a body the handler has read at that age.
func (m *containerModel) taken(b *CountingBody, age time.Duration) int64 {
	if m.bytesPerSecond == 0 {
		return b.length
	}
	return min(b.length, int64(age.Seconds()*float64(m.bytesPerSecond)))
}

// newImporter returns a server that reads 1 MiB of each body a second. need gets how much it has read.
func newImporter(chunked bool, need func(taken float64) float64) *containerModel {
	m := newDecoder(chunked)
	m.slowHandler, m.bytesPerSecond = true, mib
	m.duration = func() time.Duration { return time.Duration(m.body/(m.bytesPerSecond/1000)+200) * time.Millisecond }
	m.need = func(r *modelRequest, age time.Duration) float64 { return need(float64(m.taken(r.ticket.Body, age))) }
	m.rest()
	return m
}

func (m *containerModel) finish() {
	for len(m.running)+len(m.waiting) > 0 {
		m.run(0, time.Second)
	}
	m.rest()
}

// newDecoder returns a server that needs 30 bytes for each byte of a body. Its clients send one request each.
func newDecoder(chunked bool) *containerModel {
	m := newContainerModel(0)
	m.path, m.duration, m.pause, m.chunked = always("POST /photos"), always(700*time.Millisecond), always(time.Hour), chunked
	m.size = func() float64 { return 30 * float64(m.body) }
	return m
}

// upload sends n bodies at once, and returns how long it takes until all have started.
func (m *containerModel) upload(n int, length int64) time.Duration {
	m.length = length
	began := m.now
	m.run(n, time.Millisecond)
	for len(m.waiting) > 0 {
		m.run(0, time.Millisecond)
	}
	return m.now.Sub(began)
}

func (m *containerModel) rest() { m.run(0, 3*time.Second) }

func TestLongBodiesReserveByTheirLength(t *testing.T) {
	for _, chunked := range []bool{false, true} {
		for name, before := range map[string]func(m *containerModel){
			"after small ones":  func(m *containerModel) { m.upload(5, thumbnail); m.rest() },
			"after medium ones": func(m *containerModel) { m.upload(10, minLargeBodySize); m.rest() },
			"beside small ones": func(m *containerModel) { m.upload(20, thumbnail) },
			"after all sizes": func(m *containerModel) {
				m.upload(1, photo)
				for range 3 {
					m.rest()
					m.upload(10, thumbnail)
				}
			},
		} {
			m := newDecoder(chunked)
			before(m)
			m.upload(8, photo)
			if m.rest(); m.peak > 256*mib || m.rejected > 0 {
				t.Errorf("%s, chunked %t: peak %.0f MiB, %d rejected", name, chunked, m.peak/mib, m.rejected)
			}
		}
	}
}

func TestHarmlessUploadsHardlyWait(t *testing.T) {
	for name, c := range map[string]struct {
		before func(m *containerModel)
		length int64
	}{
		"small after large": {func(m *containerModel) { m.upload(4, photo); m.rest() }, thumbnail},
		"streamed": {func(m *containerModel) {
			m.size, m.duration, m.bytesPerSecond = always(0.1*mib), always(10*time.Second), 10<<20
		}, 100 << 20},
		"with a fixed buffer, after short ones": {func(m *containerModel) {
			m.size = always(5.0 * mib)
			m.upload(3, minLargeBodySize)
			m.rest()
		}, 100 << 20},
		"slow streams": {func(m *containerModel) {
			m.size, m.duration, m.bytesPerSecond = always(0.1*mib), always(time.Minute), 100
		}, thumbnail},
	} {
		for _, chunked := range []bool{false, true} {
			m := newDecoder(chunked)
			c.before(m)
			if waited := m.upload(30, c.length); waited > 1500*time.Millisecond || m.rejected > 0 {
				t.Errorf("%s, chunked %t: %s, %d rejected", name, chunked, waited, m.rejected)
			}
		}
	}
}

func TestStalledUploadKeepsNobodyWaiting(t *testing.T) {
	m := newDecoder(false)
	m.upload(1, photo)
	m.rest()
	m.size, m.duration, m.bytesPerSecond = always(0.0), always(time.Minute), 1
	m.upload(1, math.MaxInt64)
	if waited := m.upload(1, photo); waited > time.Second {
		t.Errorf("waited %s", waited)
	}
}

func TestSlowlyReadUploadBlocksNoOthers(t *testing.T) {
	buffer := func(float64) float64 { return 10 * mib }
	garbage := func(taken float64) float64 { return 10*mib + math.Mod(taken, 16*mib) }
	for name, c := range map[string]struct {
		need                 func(float64) float64
		earlier, long, other int64
		within               time.Duration
	}{
		"short ones":                    {buffer, 0, 200 * mib, 2 * minLargeBodySize, time.Second},
		"short ones, beside garbage":    {garbage, 0, 200 * mib, 2 * minLargeBodySize, 3 * time.Second},
		"short ones, after a short one": {buffer, 2 * minLargeBodySize, 200 * mib, 2 * minLargeBodySize, 2 * time.Second},
		"long ones":                     {buffer, 0, 200 * mib, 200 * mib, 10 * time.Second},
		"long ones, after a short one":  {buffer, 2 * minLargeBodySize, 200 * mib, 200 * mib, 10 * time.Second},
		"long ones, after a long one":   {buffer, 150 * mib, 200 * mib, 200 * mib, 10 * time.Second},
		"longer than the memory":        {garbage, 0, 2000 * mib, 2000 * mib, 3 * time.Second},
	} {
		for _, chunked := range []bool{false, true} {
			m := newImporter(chunked, c.need)
			if c.earlier > 0 {
				m.upload(1, c.earlier)
				m.finish()
			}
			m.upload(1, c.long)
			m.run(0, 3*time.Second)
			if waited := m.upload(2, c.other); waited > c.within || m.rejected > 0 {
				t.Errorf("%s, chunked %t: %s, %d rejected", name, chunked, waited, m.rejected)
			}
		}
	}
}

//test:simulation
//test:slow
func TestSlowlyReadUploadsThatAreKeptStillReserve(t *testing.T) {
	for name, c := range map[string]struct {
		need            func(float64) float64
		earlier, length int64
	}{
		"as they are":           {func(n float64) float64 { return 2*mib + n }, 0, 100 * mib},
		"parsed":                {func(n float64) float64 { return 5 * n }, 0, 20 * mib},
		"at first in free heap": {func(n float64) float64 { return max(0, n-10*mib) }, 40 * mib, 100 * mib},
	} {
		m := newImporter(false, c.need)
		if c.earlier > 0 {
			m.upload(1, c.earlier)
			m.finish()
		}
		m.upload(4, c.length)
		if m.finish(); m.peak > 256*mib {
			t.Errorf("%s: peak %.0f MiB", name, m.peak/mib)
		}
	}
}

//test:simulation
//test:slow
func TestOnlyShortUploadsPassOneThatIsKept(t *testing.T) {
	m := newImporter(false, func(n float64) float64 { return 2*mib + n })
	m.upload(1, 180*mib)
	m.run(1, 3*time.Second)
	m.length = 2 * minLargeBodySize
	if m.run(2, 3*time.Second); m.finished != 2 || len(m.waiting) != 1 {
		t.Errorf("%d short ones are done, and %d uploads wait", m.finished, len(m.waiting))
	}
	m.run(0, 30*time.Second)
	m.clients = nil // the one that was rejected does not try again
	m.upload(12, 25*mib)
	if m.finish(); m.peak > 256*mib {
		t.Errorf("peak %.0f MiB", m.peak/mib)
	}
}

func TestUploadThatStopsWaitingBlocksNoLaterOne(t *testing.T) {
	m := newDecoder(false)
	m.upload(1, photo)
	m.rest()
	m.upload(1, photo)
	m.length = 2 * photo
	gate := &m.guard.Gate
	left := gate.NewTicket(m.withBody(get(m.path())), m.now)
	if lacks, _ := gate.TryStart(left, m.now); lacks != Memory || left.route.uploads.next != left {
		t.Fatal("the upload does not wait for its length")
	}
	m.length = photo
	later := gate.NewTicket(m.withBody(get(m.path())), m.now) // before Release, so that it does not reuse the ticket
	gate.Release(left, m.now)
	if lacks, _ := gate.TryStart(later, m.now); lacks != "" {
		t.Errorf("the later upload lacks %s", lacks)
	}
}

func TestUploadsReserveAcrossRoutes(t *testing.T) {
	m := newDecoder(false)
	paths := []string{"POST /photos", "POST /avatars"}
	for _, path := range paths {
		m.path = always(path)
		m.upload(4, minLargeBodySize)
		m.rest()
	}
	m.length = photo
	for _, path := range append(paths, paths...) {
		m.send(path)
	}
	if m.finish(); m.peak > 256*mib || m.rejected > 0 {
		t.Errorf("peak %.0f MiB, %d rejected", m.peak/mib, m.rejected)
	}
}

func TestOneCostlyUploadIsForgotten(t *testing.T) {
	m := newDecoder(false)
	m.upload(1, photo)
	m.rest()
	m.size = func() float64 { return float64(m.body) }
	for range 20 {
		m.upload(1, photo)
		m.finish()
	}
	m.duration = always(time.Minute)
	if waited := m.upload(6, photo); waited > 1500*time.Millisecond {
		t.Errorf("waited %s", waited)
	}
}

func TestShorterUploadsStarveNoLongOne(t *testing.T) {
	for _, length := range []int64{thumbnail, mib} {
		m := newDecoder(false)
		m.length, m.duration, m.pause = length, m.between(300*time.Millisecond, 900*time.Millisecond), always(time.Duration(0))
		m.run(10, 5*time.Second)
		m.length = 2 * photo
		m.send("POST /photos")
		m.length, m.peak = length, 0
		if m.run(0, 3*time.Second); m.peak < 180*mib || m.peak > 256*mib {
			t.Errorf("beside bodies of %d bytes: peak %.0f MiB", length, m.peak/mib)
		}
	}
}

func TestWatchBody(t *testing.T) {
	if r := httptest.NewRequest("POST", "/", strings.NewReader("short")); WrapLargeBody(r) != nil {
		t.Error("a short body is watched")
	}
	text := strings.Repeat("x", minLargeBodySize)
	for _, length := range []int64{-1, minLargeBodySize} {
		r := httptest.NewRequest("POST", "/", strings.NewReader(text))
		r.ContentLength = length
		b := WrapLargeBody(r)
		if got, _ := io.ReadAll(r.Body); string(got) != text || b.read.Load() != minLargeBodySize || !b.complete.Load() {
			t.Errorf("length %d: got %d bytes, counted %d", length, len(got), b.read.Load())
		}
	}
}
