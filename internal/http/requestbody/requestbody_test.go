package requestbody

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// readRequest passes one request to ReadAll and returns its result.
func readRequest(t *testing.T, maxSize int64, readTimeout time.Duration, send func(net.Conn)) ([]byte, error) {
	t.Helper()
	type result struct {
		body []byte
		err  error
	}
	results := make(chan result, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if readTimeout > 0 { // only for the body: the head may take any time
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout))
		}
		body, err := ReadAll(r, maxSize)
		results <- result{body, err}
	}))
	defer server.Close()
	c, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	send(c)
	select {
	case got := <-results:
		return got.body, got.err
	case <-time.After(programtest.WaitTimeout):
		t.Fatal("ReadAll did not return")
		return nil, nil
	}
}

func TestReadAll(t *testing.T) {
	long := strings.Repeat("x", 3<<20)
	for name, c := range map[string]struct {
		max    int64
		head   string
		body   string
		close  bool
		want   string
		status int // 0: no error
	}{
		"no body":            {0, "", "", false, "", 0},
		"known length":       {0, "Content-Length: 5\r\n", "hello", false, "hello", 0},
		"long":               {0, fmt.Sprintf("Content-Length: %d\r\n", len(long)), long, false, long, 0},
		"chunked":            {0, "Transfer-Encoding: chunked\r\n", "5\r\nhello\r\n0\r\n\r\n", false, "hello", 0},
		"of maximum size":    {5, "Content-Length: 5\r\n", "hello", false, "hello", 0},
		"chunked, maximum":   {5, "Transfer-Encoding: chunked\r\n", "5\r\nhello\r\n0\r\n\r\n", false, "hello", 0},
		"length too large":   {4, "Content-Length: 5\r\n", "", false, "", http.StatusRequestEntityTooLarge},
		"chunked, too large": {4, "Transfer-Encoding: chunked\r\n", "5\r\nhello\r\n0\r\n\r\n", false, "", http.StatusRequestEntityTooLarge},
		"invalid chunk":      {0, "Transfer-Encoding: chunked\r\n", "zz\r\nhello\r\n", false, "", http.StatusBadRequest},
		"incomplete":         {0, "Content-Length: 5\r\n", "hel", true, "", http.StatusBadRequest},
		"too slow":           {0, "Content-Length: 5\r\n", "hel", false, "", http.StatusRequestTimeout},
		"chunked, too slow":  {0, "Transfer-Encoding: chunked\r\n", "5\r\nhel", false, "", http.StatusRequestTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			readTimeout := time.Duration(0)
			if c.status == http.StatusRequestTimeout {
				readTimeout = 10 * time.Millisecond
			}
			body, err := readRequest(t, c.max, readTimeout, func(conn net.Conn) {
				fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: x\r\n%s\r\n%s", c.head, c.body)
				if c.close {
					_ = conn.(*net.TCPConn).CloseWrite()
				}
			})
			var bodyErr *Error
			switch {
			case c.status == 0 && (err != nil || string(body) != c.want):
				t.Errorf("%d bytes, %v", len(body), err)
			case c.status == http.StatusBadRequest && errors.Is(err, context.Canceled): // net/http may notice the disconnect first
			case c.status != 0 && (!errors.As(err, &bodyErr) || bodyErr.Status != c.status):
				t.Errorf("%v, want status %d", err, c.status)
			}
		})
	}
}

func TestConvertReadErrorAfterDisconnect(t *testing.T) {
	ctx, disconnect := context.WithCancel(context.Background())
	disconnect()
	r := httptest.NewRequest(http.MethodPost, "/", nil).WithContext(ctx)
	if err := ConvertReadError(r, io.ErrUnexpectedEOF); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	converted := &Error{Status: http.StatusRequestEntityTooLarge, Err: ErrTooLarge}
	if err := ConvertReadError(r, converted); err != error(converted) {
		t.Errorf("%v", err)
	}
}
