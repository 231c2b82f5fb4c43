package proxy

import (
	"errors"
	"io"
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
