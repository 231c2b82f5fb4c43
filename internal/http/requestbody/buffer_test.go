package requestbody

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http/httptest"
	"testing"
)

func TestBufferKeepsContent(t *testing.T) {
	for _, size := range []int{0, 1, maxHeapBodySize - 1, maxHeapBodySize, maxHeapBodySize + 1, maxBlockSize, 3*maxBlockSize + 7} {
		want := make([]byte, size)
		rand.Read(want)
		for _, length := range []int{size, -1} {
			var m Allocator
			b, r := m.NewBuffer(nil), httptest.NewRequest("POST", "/", bytes.NewReader(want))
			r.ContentLength = int64(length)
			if err := b.ReadRequest(r, int64(size)); err != nil {
				t.Fatal(err)
			}
			peeked, _ := io.ReadAll(b.Peek())
			var got bytes.Buffer
			if _, err := b.WriteTo(&got); err != nil || !bytes.Equal(peeked, want) || !bytes.Equal(got.Bytes(), want) || m.held != 0 {
				t.Errorf("%d bytes, length %d: peeked %d, read %d, %d still held, %v", size, length, len(peeked), got.Len(), m.held, err)
			}
		}
	}
}

func TestBuffersShareMemory(t *testing.T) {
	var m Allocator
	m.Free = func() int64 { return 8<<20 - m.held }
	read := func(size, want int) *Buffer {
		t.Helper()
		b, status := m.NewBuffer(nil), 200
		if e, ok := errors.AsType[*Error](b.ReadRequest(httptest.NewRequest("POST", "/", bytes.NewReader(make([]byte, size))), 0)); ok {
			status = e.Status
		}
		if status != want {
			t.Errorf("%d bytes: %d, want %d", size, status, want)
		}
		return b
	}
	first := read(4<<20, 200)
	read(4<<20, 503)
	read(8<<20, 413)
	first.Close()
	read(4<<20, 200).Close()
	m.Free, m.allowed = func() int64 { return 0 }, 0
	read(maxHeapBodySize, 200)
}
