package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestReadJournals(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, calls ...[2]int64) {
		var data []byte
		for _, c := range calls { // start and end in milliseconds
			data = binary.LittleEndian.AppendUint64(data, uint64(c[0]*int64(time.Millisecond)))
			data = binary.LittleEndian.AppendUint64(data, uint64(c[1]*int64(time.Millisecond)))
		}
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("1"+journalSuffix, [2]int64{1000, 1010}, [2]int64{1005, 1500})
	write("2"+journalSuffix, [2]int64{2000, 3000}, [2]int64{900, 990})
	write("start")
	j, err := readJournals(dir)
	if err != nil || j.calls != 4 || j.first.UnixMilli() != 900 || j.last.UnixMilli() != 3000 || j.busy != 1595*time.Millisecond {
		t.Errorf("%+v, %v", j, err)
	}
	if rate, share := fmt.Sprintf("%.3f", j.rate()), fmt.Sprintf("%.3f", j.utilization(2)); rate != "1.905" || share != "0.380" {
		t.Errorf("%s calls/s, utilization of two slots %s", rate, share)
	}
	if err := os.WriteFile(filepath.Join(dir, "3"+journalSuffix), make([]byte, 17), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readJournals(dir); err == nil {
		t.Error("no error for an incomplete entry")
	}
}

// The handler listens once the file exists, and its journal has only calls.
func TestAsyncHandler(t *testing.T) {
	dir := t.TempDir()
	startFile := filepath.Join(dir, "start")
	addr := programtest.FreeAddr(t)
	go func() { _ = asyncHandler(addr, []string{startFile, "1ms", dir}) }() // runs until the end of the tests
	if conn, err := net.Dial("tcp", addr); err == nil {
		conn.Close()
		t.Error("it listens before the file exists")
	}
	if err := os.WriteFile(startFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := waitForStatus(t.Context(), addr, "/", isOK); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		resp, err := http.Post("http://"+addr+"/", "text/plain", strings.NewReader("x"))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	if j, err := readJournals(dir); err != nil || j.calls != 3 || j.busy < 3*time.Millisecond {
		t.Errorf("%+v, %v", j, err)
	}
}

// submitCalls submits exactly n calls, and returns an error for any other status than 202.
func TestSubmitCalls(t *testing.T) {
	var mu sync.Mutex
	served, reject := 0, false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		served++
		if r.ContentLength != asyncBody || r.URL.Path != blockedPath || reject {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Location", fmt.Sprint(callPath, served))
		w.WriteHeader(http.StatusAccepted)
	}))
	defer server.Close()
	addr := strings.TrimPrefix(server.URL, "http://")
	ids, err := submitCalls(context.Background(), addr, blockedPath, 200)
	if err != nil || served != 200 {
		t.Fatalf("%d calls: %v", served, err)
	}
	unique := map[string]bool{}
	for _, id := range ids {
		unique[id] = true
	}
	if len(unique) != 200 || !unique["200"] {
		t.Errorf("%d ids", len(unique))
	}
	reject = true
	if _, err := submitCalls(context.Background(), addr, blockedPath, 200); err == nil {
		t.Error("no error for a rejected call")
	}
}

func TestAsyncRequest(t *testing.T) {
	head, body, _ := strings.Cut(string(asyncRequest(blockedPath)), "\r\n\r\n")
	if len(body) != asyncBody || !strings.HasSuffix(body, "\r\n\r\n") || !strings.Contains(head, fmt.Sprintf("Content-Length: %d", asyncBody)) {
		t.Errorf("%d bytes after %q", len(body), head)
	}
}
