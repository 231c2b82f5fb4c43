package storage

import (
	"bytes"
	"net/http"
	"reflect"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func failedResult() *CallbackResult {
	return &CallbackResult{
		ID:      ID{Nonce: Nonce{1, 2, 3}, Seq: 77},
		Message: &Message{Function: function.Ref{Name: "figlet", Namespace: "fn"}, CallID: "trace-1", Callback: "https://receiver.example/hook?x=1"},
		Call:    &Call{State: StateFailed, Reason: "it answered 418", Attempts: 3, MaxAttempts: 10},
		Status:  418, Header: http.Header{"Content-Type": {"text/plain"}, "X-Many": {"b", "a", "", "\xe9t\xe9"}, "X-Weir-State": {"forged"}},
		Body: []byte("a \x00 body"), Took: 1234567 * time.Microsecond, Ended: time.Unix(1763700000, 123).UTC(),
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
	if got, err := Decode(failedResult().Request().Encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v\n got %+v\nwant %+v", err, got, want)
	}
}

func TestEncodedSizeOfACallback(t *testing.T) {
	for _, size := range []int{0, 1, 10_000, MaxResultSize} {
		r := failedResult()
		r.Body = bytes.Repeat([]byte("x"), size)
		if over := r.EncodedSize() - len(r.Request().Encode()); over < 0 || over > 8 {
			t.Errorf("with %d bytes, the limit is %d above the size", size, over)
		}
	}
}
