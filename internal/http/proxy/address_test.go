package proxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// A connection that is in use while the address changes must not serve later requests.
func TestSetAddress(t *testing.T) {
	p := NewWithoutAddress()
	defer p.Close()
	if _, err := p.Knock(t.Context()); !errors.Is(err, ErrUnreachable) {
		t.Errorf("without an address: %v", err)
	}
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "second") }))
	defer second.Close()
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		p.SetAddress(second.Listener.Addr().String())
		io.WriteString(w, "first")
	}))
	defer first.Close()
	p.SetAddress(first.Listener.Addr().String())
	for _, want := range []string{"first", "second"} {
		w := httptest.NewRecorder()
		if err := p.Serve(w, httptest.NewRequest("GET", "/", nil), time.Time{}, time.Time{}); err != nil || w.Body.String() != want {
			t.Errorf("%q, %v; want %q", w.Body, err, want)
		}
	}
}

// An intruder that waits for the request on a connection could not exit while Vet waits for it to leave.
func TestVetReplacesAConnectionAndKeepsNoneOpen(t *testing.T) {
	t.Parallel()
	closed := make(chan error, 1)
	p := newProxy(t, rawUpstream(t, func(_ net.Conn, r *bufio.Reader) {
		_, err := r.ReadByte()
		closed <- err
	}))
	intruder := errors.New("another program listens there")
	p.Vet = func(context.Context) (func() bool, error) {
		if p.Dials.Begun.Load() == 0 {
			return func() bool { return false }, nil // it has come meanwhile
		}
		if err := receive(t, closed); err != io.EOF {
			t.Errorf("the intruder has read %v, want EOF", err)
		}
		return nil, intruder
	}
	if _, err := p.Knock(t.Context()); !errors.Is(err, intruder) || p.Dials.Begun.Load() != 1 {
		t.Errorf("got %v after %d connections, want the error of Vet after one", err, p.Dials.Begun.Load())
	}
}
