package fwatchdog_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// postZeros sends size bytes, which a handler started with runHeader passes to command. It returns the status, and
// the beginning and the length of the response.
func postZeros(t *testing.T, w *fwatchdog, command string, size int64, chunked bool) (status int, text string, length int64) {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		return 0, err.Error(), 0
	}
	defer zeros.Close()
	req, _ := http.NewRequestWithContext(t.Context(), "POST", w.URL, io.LimitReader(zeros, size))
	req.Header.Set("Command", command)
	if req.Close = true; !chunked {
		req.ContentLength = size
	}
	r, err := (&http.Client{Timeout: programtest.WaitTimeout}).Do(req)
	if err != nil {
		return 0, err.Error(), 0
	}
	defer r.Body.Close()
	head, _ := io.ReadAll(io.LimitReader(r.Body, 200))
	rest, _ := io.Copy(io.Discard, r.Body)
	return r.StatusCode, string(head), int64(len(head)) + rest
}

const runHeader = `eval "$Http_Command"`

//test:slow
func TestBufferedBodiesStayWithinMemory(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	const fits, tooLong, noMemory = 33_000_000, 80_000_000, "not enough memory to buffer"
	output := func(size int) string { return fmt.Sprintf("head -c %d /dev/zero", size) }
	// A threshold above the limit holds no request back, but leaves the check of bodies on.
	classic := startWithLittleMemory(t, "classic", runHeader, "max_memory=100Gi").ready()
	marshal := startWithLittleMemory(t, "classic", runHeader, "max_memory=100Gi", "marshal_request=true").ready()
	serializing := startWithLittleMemory(t, "serializing", runHeader, "max_memory=100Gi", "max_body=100Gi").ready()
	proxy := startWithLittleMemory(t, "http", "exec "+child(t, "http"), "max_memory=100Gi", "http_buffer_req_body=true").ready()
	for i, c := range []struct {
		w       *fwatchdog
		command string
		size    int64
		chunked bool
		status  int
		text    string
		length  int64 // at least
	}{
		{classic, "cat", tooLong, false, 413, noMemory, 0},
		{classic, output(tooLong), 1, false, 502, noMemory, 0},
		{classic, output(fits) + "; exit 3", 1, false, 500, "exit status 3\n\x00", fits + 14},
		{classic, "cat", fits, false, 200, "", fits},
		{marshal, "tail -c 7", fits, false, 200, `AAAA"}}`, 0},
		{serializing, "cat", tooLong, true, 413, noMemory, 0},
		{serializing, "echo 0 >/proc/self/oom_score_adj; exec " + fillMemory, fits, true, 500, "out of memory", 0},
		{serializing, "cat", fits, true, 200, "", fits},
		{proxy, "", tooLong, true, 413, noMemory, 0},
		{proxy, "", 1 << 20, true, 200, "", 0},
	} {
		if status, text, length := postZeros(t, c.w, c.command, c.size, c.chunked); status != c.status || !strings.Contains(text, c.text) || length < c.length {
			t.Errorf("case %d: %d %q, %d bytes; want %d %q", i, status, text, length, c.status, c.text)
		}
	}

	var clients sync.WaitGroup
	for range 6 {
		clients.Go(func() {
			if status, text, _ := postZeros(t, classic, "wc -c", 20<<20, false); status != 200 && (status != 503 || !strings.Contains(text, noMemory)) {
				t.Errorf("many at once: %d %q", status, text)
			}
		})
	}
	clients.Wait()
}
