package proxy

import (
	"bytes"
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
	held   atomic.Int64
	isFull atomic.Bool
}

func (m *countedBuffers) ChangeBuffers(delta int64) bool {
	m.held.Add(delta)
	return true
}

func (m *countedBuffers) IsNearlyFull() bool { return m.isFull.Load() }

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
			var m countedBuffers
			time.AfterFunc(time.Second/2, func() { m.isFull.Store(row.fills) })
			x := &exchange{request: &Request{Memory: &m, OnTransfer: func(int64) error { return row.reservation }}}
			x.w = lateClient{httptest.NewRecorder()}
			var cause error
			response := &http.Response{ContentLength: -1, Body: io.NopCloser(bytes.NewReader(make([]byte, 30_000)))}
			err := x.copyHTTP2Body(response, func(err error) { cause = err })
			if !errors.Is(err, row.want) || !errors.Is(cause, row.want) || m.held.Load() != 0 {
				t.Errorf("%s: got %v, canceled with %v, and kept %d bytes; want %v", name, err, cause, m.held.Load(), row.want)
			}
		})
	}
}
