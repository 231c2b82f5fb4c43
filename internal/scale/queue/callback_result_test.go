package queue

import (
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"testing"
)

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
