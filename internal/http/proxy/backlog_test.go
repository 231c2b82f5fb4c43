package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type countedBuffers struct {
	Memory
	held  atomic.Int64
	full  context.Context
	asked atomic.Int64
}

func (m *countedBuffers) ChangeBuffers(delta int64) bool {
	m.held.Add(delta)
	return true
}

func (m *countedBuffers) AfterNearlyFull(f func()) func() bool {
	m.asked.Add(1)
	return context.AfterFunc(m.full, f)
}

// lateClient takes a second for each write.
type lateClient struct{ *httptest.ResponseRecorder }

func (w lateClient) Write(p []byte) (int, error) {
	time.Sleep(time.Second)
	return w.ResponseRecorder.Write(p)
}

func TestLateHTTP2ClientIsCutOnlyWithFullMemory(t *testing.T) {
	errNoRoom := errors.New("no room")
	for name, row := range map[string]struct {
		fills             bool
		reservation, want error
	}{
		"all is reserved, but not used": {false, errNoRoom, nil},
		"the backlog still fits":        {true, nil, nil},
		"nothing is left":               {true, errNoRoom, errNoRoom},
	} {
		synctest.Test(t, func(t *testing.T) {
			full, fill := context.WithCancel(t.Context())
			defer fill()
			m, began := countedBuffers{full: full}, time.Now()
			if row.fills {
				time.AfterFunc(time.Second/2, fill)
			}
			x := &exchange{request: &Request{Memory: &m, OnTransfer: func(int64) error { return row.reservation }}}
			x.w = lateClient{httptest.NewRecorder()}
			var cause error
			response := &http.Response{ContentLength: -1, Body: io.NopCloser(bytes.NewReader(make([]byte, 30_000)))}
			err := x.copyHTTP2Body(response, func(err error) { cause = err })
			if !errors.Is(err, row.want) || !errors.Is(cause, row.want) || m.held.Load() != 0 {
				t.Errorf("%s: got %v, canceled with %v, and kept %d bytes; want %v", name, err, cause, m.held.Load(), row.want)
			}
			if writes := int64(time.Since(began) / time.Second); m.asked.Load() > writes {
				t.Errorf("%s: %d slow writes asked %d times for the memory", name, writes, m.asked.Load())
			}
		})
	}
}
