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
	if err := p.Probe(t.Context()); !errors.Is(err, ErrUnreachable) {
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

// A server that accepts a connection and then closes its listener is no longer there for a later check.
func TestVetSeesAServerThatLeavesAfterTheConnection(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, func(net.Conn, *bufio.Reader) {}))
	intruder := errors.New("another program listens there")
	p.Vet = func(context.Context) (bool, error) {
		if p.Dials.Begun.Load() == 0 {
			return false, intruder
		}
		return false, nil
	}
	if err := p.Probe(t.Context()); !errors.Is(err, intruder) {
		t.Errorf("got %v, want the error of Vet", err)
	}
}
