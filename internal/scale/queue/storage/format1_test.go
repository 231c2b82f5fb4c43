package storage

import (
	"errors"
	"net/http"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// storedCall1 returns a call with all fields, which weir at b94f067 has encoded.
func storedCall1(t testing.TB) Item {
	data, err := os.ReadFile("testdata/format1/call")
	if err != nil {
		t.Fatal(err)
	}
	return Item{Lane: "call.shop.resize", Seq: 7, Data: data}
}

func TestCallInFormat1(t *testing.T) {
	it := storedCall1(t)
	want := &Message{
		Function: function.Ref{Name: "resize", Namespace: "shop"}, Method: "PROPFIND", Path: "/a%2Fb//c/../%zz?x=1&x=2;y#z", Host: "shop.example:8443",
		Header: http.Header{
			"X-Many": {"b", "a", "", "b"}, "x-lower": {"as it was sent"}, "X-Bytes": {"\xff\x80\t\"é"}, "": {""},
			"Traceparent": {"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}, "Content-Type": {"application/octet-stream"},
		},
		Body: messages()["most"].Body, CallID: "order-17.4", Callback: "https://shop.example/done?id=1",
		Accepted: time.Date(2026, 11, 21, 10, 0, 0, 123456789, time.UTC),
		Nonce:    Nonce{0: 1, 15: 255}, Keyed: true, Resent: ID{Nonce{3: 9}, 1 << 60},
	}
	if got, err := DecodeItem(it); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v\n got %+v\nwant %+v", err, got, want)
	}
	for n := 1; n < len(it.Data); n++ {
		if _, err := decodeCallV1(it.Data[:n], 1); err == nil {
			t.Fatalf("%d of %d bytes: no error", n, len(it.Data))
		}
	}
	if _, err := decodeCallV1(append(it.Data, 0), 1); err == nil {
		t.Error("one more byte: no error")
	}
}

// FuzzDecodeStored checks that no stored data causes a panic.
func FuzzDecodeStored(f *testing.F) {
	f.Add(storedCall1(f).Data)
	f.Add([]byte("\x01\x07{\"v\":1}\x01"))
	f.Add([]byte(`{"url":"http://a","state":"retrying","attempts":1}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, lane := range []Lane{"call.shop.resize", CallbackLane} {
			if m, err := DecodeItem(Item{Lane: lane, Seq: 1, Data: data}); (m == nil) == (err == nil) {
				t.Errorf("got %+v and %v", m, err)
			}
			if _, message, err := SplitDeadLetter(data); err == nil {
				_, _ = DecodeItem(Item{Lane: lane, Data: message})
			}
		}
		if rec, err := DecodeRecord(data); rec != nil && errors.Is(err, ErrNewerFormat) {
			t.Errorf("got %+v and %v", rec, err)
		}
	})
}
