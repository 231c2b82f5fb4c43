package queue

import (
	"net/http"
	"reflect"
	"strings"
	"testing"
)

func TestResultHeader(t *testing.T) {
	h := http.Header{"Content-Type": {"a/b"}, "Connection": {"keep-alive, X-Hop"}, "X-Hop": {"1"}, "Keep-Alive": {"5"},
		"Content-Length": {"3"}, "Transfer-Encoding": {"chunked"}, "Trailer": {"X"}, "Upgrade": {"h2c"}, "Te": {"x"},
		"Set-Cookie": {"a=b", "c=d"}}
	want := http.Header{"Content-Type": {"a/b"}, "Set-Cookie": {"a=b", "c=d"}}
	if got := resultHeader(h); !isSmallHeader(got) || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if isSmallHeader(http.Header{"X-Long": {strings.Repeat("x", maxResultHeader)}}) {
		t.Error("a long header counts as small")
	}
	if isSmallHeader(http.Header{"X-Many": make([]string, maxResultLines), "X-More": {""}}) {
		t.Error("many lines count as small")
	}
}
