package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// slowResolver resolves every name to 127.0.0.1 after a delay.
func slowResolver(delay time.Duration) *net.Resolver {
	answer := func(c net.Conn) {
		defer c.Close()
		var length [2]byte
		_, _ = io.ReadFull(c, length[:])
		query := make([]byte, length[1])
		if _, err := io.ReadFull(c, query); err != nil {
			return
		}
		end := 12
		for query[end] != 0 {
			end++
		}
		response := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[12:end+5]...)
		if isA := query[end+2] == 1; isA {
			response[7] = 1
			response = append(response, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1)
		}
		time.Sleep(delay)
		_, _ = c.Write(append([]byte{0, byte(len(response))}, response...))
	}
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answer(server)
		return client, nil
	}}
}

func TestSlowLookupUsesUpNoDialTimeout(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		c, err := Dial(t.Context(), net.Dialer{Timeout: timeout, Resolver: slowResolver(2 * timeout)}, "tcp", "server.test.:"+port)
		if err == nil {
			_ = c.Close()
		}
		return err == nil
	})
}

func TestDialTimeoutAppliesAfterTheLookup(t *testing.T) {
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		hang := func(string, string, syscall.RawConn) error {
			time.Sleep(2 * timeout)
			return errors.New("no connection")
		}
		_, err := Dial(t.Context(), net.Dialer{Timeout: timeout, Resolver: slowResolver(0), Control: hang}, "tcp", "server.test.:80")
		return os.IsTimeout(err)
	})
}
