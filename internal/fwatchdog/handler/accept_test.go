package handler

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/test/support/programtest"
)

// As on macOS, or with a server on another machine.
//
//test:slow
func TestInvalidRequestShowsAStartThatTheKernelDoesNot(t *testing.T) {
	t.Parallel()
	l := programtest.Listen(t)
	p, err := proxy.New("http://" + l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	check := acceptCheck{
		proxy:           p,
		confirmListener: func(context.Context) error { return nil },
		isAccepted:      func(net.Conn) (bool, error) { return false, errors.ErrUnsupported },
	}
	defer check.close()
	for later := 0; later < 3; {
		if err := check.await(t.Context()); err != errLoading {
			t.Fatalf("before the server accepts: %v", err)
		}
		if check.hasRequest {
			later++
		}
	}
	if n := p.Dials.Begun.Load(); n != 2 {
		t.Errorf("%d connections wait in the backlog, want 2", n)
	}
	for range 2 { // the server never closes a connection
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if request, _ := io.ReadAll(c); len(request) > 0 {
			_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
		}
	}
	programtest.WaitFor(t, "the start", func() error { return check.await(t.Context()) })
}
