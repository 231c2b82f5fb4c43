package queue

import (
	"bytes"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func failedResult() *callbackResult {
	return &callbackResult{
		call:   ID{Nonce: Nonce{1, 2, 3}, Seq: 77},
		m:      &Message{Function: function.Ref{Name: "figlet", Namespace: "fn"}, CallID: "trace-1", Callback: "https://receiver.example/hook?x=1"},
		state:  &Call{State: StateFailed, Reason: "it answered 418", Attempts: 3, MaxAttempts: 10},
		status: 418, header: http.Header{"Content-Type": {"text/plain"}, "X-Many": {"b", "a", "", "\xe9t\xe9"}, "X-Weir-State": {"forged"}},
		body: []byte("a \x00 body"), size: 8, took: 1234567 * time.Microsecond, ended: time.Unix(1763700000, 123).UTC(),
	}
}

func TestCallbackRequest(t *testing.T) {
	want := &Message{
		Function: function.Ref{Name: "figlet", Namespace: "fn"}, Method: "POST", Path: "https://receiver.example/hook?x=1", Body: []byte("a \x00 body"),
		CallID: "trace-1", Accepted: time.Unix(1763700000, 123).UTC(), Nonce: Nonce{1, 2, 3}, ResultOf: ID{Nonce{1, 2, 3}, 77},
		Header: http.Header{
			"Content-Type": {"text/plain"}, "X-Many": {"b", "a", "", "\xe9t\xe9"}, "X-Call-Id": {"trace-1"}, "X-Duration-Seconds": {"1.234567"},
			"X-Function-Status": {"418"}, "X-Function-Name": {"figlet"}, "X-Function-Namespace": {"fn"}, "X-Retry": {"2"}, "X-Retry-Max": {"10"},
			"X-Weir-State": {"failed"}, "X-Weir-Reason": {"it answered 418"}, "X-Weir-Callbacks": {"1"},
		},
	}
	if got, err := Decode(failedResult().encodeWithin(1 << 20)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v\n got %+v\nwant %+v", err, got, want)
	}
}

func TestCallbackIsTruncatedToFitTheStore(t *testing.T) {
	long := func() *callbackResult {
		r := failedResult()
		r.body, r.size = bytes.Repeat([]byte("x"), 10_000), 10_000
		return r
	}
	whole := len(long().encodeWithin(1 << 20))
	for _, size := range []int{whole, whole - 1, 5_000, 900, 750} {
		data := long().encodeWithin(size)
		got, err := Decode(data)
		if err != nil || len(data) > size {
			t.Errorf("limit %d: got %d bytes, %v", size, len(data), err)
			continue
		}
		if cut := got.Header.Get(headerTruncated) == "body"; cut != (size < whole) || cut && got.Header.Get(headerBodySize) != "10000" {
			t.Errorf("limit %d: got %d bytes of the body, header %v", size, len(got.Body), got.Header)
		}
	}
}

func TestResultHeader(t *testing.T) {
	h := http.Header{"Content-Type": {"a/b"}, "Connection": {"keep-alive, X-Hop"}, "X-Hop": {"1"}, "Keep-Alive": {"5"},
		"Content-Length": {"3"}, "Transfer-Encoding": {"chunked"}, "Trailer": {"X"}, "Upgrade": {"h2c"}, "Te": {"x"},
		"Set-Cookie": {"a=b", "c=d"}}
	got, cut := resultHeader(h)
	if want := (http.Header{"Content-Type": {"a/b"}, "Set-Cookie": {"a=b", "c=d"}}); cut || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, cut %t, want %v", got, cut, want)
	}
	h = http.Header{"Content-Type": {"a/b"}, "X-Long": {strings.Repeat("x", maxResultHeader)}, "X-Short": {"y"}}
	got, cut = resultHeader(h)
	if want := (http.Header{"Content-Type": {"a/b"}}); !cut || !reflect.DeepEqual(got, want) {
		t.Errorf("long header: got %v, cut %t, want %v", got, cut, want)
	}
	h = http.Header{"X-Many": make([]string, maxResultLines)}
	for i := range maxResultLines {
		h["X-"+strconv.Itoa(i)] = []string{""}
	}
	if got, cut = resultHeader(h); !cut || len(got) != 1 {
		t.Errorf("many lines: got %d headers, cut %t, want 1, true", len(got), cut)
	}
}
