package storage

import (
	"bytes"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/http1"
)

// messages returns a call with all fields, and one with as few as possible.
func messages() map[string]*Message {
	ref := function.Ref{Name: "resize", Namespace: "shop"}
	everything := make([]byte, 256)
	for i := range everything {
		everything[i] = byte(i)
	}
	accepted := time.Date(2026, 11, 21, 10, 0, 0, 123456789, time.UTC)
	return map[string]*Message{
		"least": {Function: ref, Method: "GET", Path: "/", Header: http.Header{}, Accepted: accepted},
		"most": {
			Function: ref, Method: "PROPFIND", Path: "/a%2Fb//c/../%zz?x=1&x=2;y#z", Host: "shop.example:8443",
			Header: http.Header{
				"X-Many":        {"b", "a", "", "b"},
				"x-lower":       {"as it was sent"},
				"X-Bytes":       {"\xff\x80\t\"é"},
				"Weir-Function": {"not ours"},
				"Host":          {"not ours"},
			},
			Body: everything, CallID: "order-17.4", Callback: "https://shop.example/done?id=1",
			Accepted: accepted, Nonce: Nonce{0: 1, 15: 255}, Keyed: true, Resent: ID{Nonce{3: 9}, 1 << 60}, ResultOf: ID{Nonce{4: 9}, 1},
			Fingerprint: Nonce{5: 9}.String(),
		},
		"key without a fingerprint": {Function: ref, Method: "GET", Path: "/", Header: http.Header{}, Accepted: accepted, Keyed: true},
	}
}

func TestEncodeAndDecode(t *testing.T) {
	for name, m := range messages() {
		data := m.Encode()
		if got, err := Decode(data); err != nil || !reflect.DeepEqual(got, m) {
			t.Errorf("%s: %v\n got %+v\nwant %+v", name, err, got, m)
		}
		for n := range len(data) {
			if got, err := Decode(data[:n]); err == nil {
				t.Fatalf("%s: %d of %d bytes: got %+v, want an error", name, n, len(data), got)
			}
		}
		if got, err := Decode(append(data[:len(data):len(data)], 0)); err == nil {
			t.Errorf("%s: one more byte: got %+v, want an error", name, got)
		}
	}
	most := reflect.ValueOf(*messages()["most"])
	for i := range most.NumField() {
		if name := most.Type().Field(i).Name; most.Field(i).IsZero() && name != "Credentials" {
			t.Errorf("this test has no value for the field %s", name)
		}
	}
}

func TestCredentialsAreNotStored(t *testing.T) {
	m := messages()["most"]
	m.Credentials = "the password"
	if bytes.Contains(m.Encode(), []byte(m.Credentials)) {
		t.Errorf("stored %q", m.Encode())
	}
}

// Line breaks in a value must not add lines.
func TestMessageIsStoredAsHTTPRequest(t *testing.T) {
	m := &Message{
		Function: function.Ref{Name: "wc", Namespace: "default"}, Method: "POST", Path: "/?words", Host: "h", Body: []byte("hello"),
		Header: http.Header{"X": {"a\r\nWeir-Callback: http://b"}, "Content-Length": {"7"}, "No Name": {"x"}}, Accepted: time.Unix(0, 5),
	}
	const want = "POST /?words HTTP/1.1\r\nWeir-Function: wc.default\r\nWeir-Accepted: 1970-01-01T00:00:00.000000005Z\r\n" +
		"Weir-Nonce: aaaaaaaaaaaaaaaaaaaaaaaaaa\r\nHost: h\r\nContent-Length: 5\r\nX: a  Weir-Callback: http://b\r\n\r\nhello"
	if got := string(m.Encode()); got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestAppendToBodyDoesNotChangeData(t *testing.T) {
	data := append(messages()["most"].Encode(), "next"...)
	got, err := Decode(data[:len(data)-len("next")])
	if err != nil {
		t.Fatal(err)
	}
	_ = append(got.Body, "grown"...)
	if !bytes.HasSuffix(data, []byte("next")) {
		t.Error("the body has overwritten the data after it")
	}
}

func TestDecodeErrors(t *testing.T) {
	for data, want := range map[string]string{
		"":                            "not an HTTP request",
		"\x01binary":                  "not an HTTP request",
		"hello\r\n\r\n":               "the first line",
		"GET / HTTP/1.1\r\nA\r\n\r\n": `the line "A" has no value`,
		"GET / HTTP/1.1\r\nWeir-New: 1\r\nContent-Length: 0\r\n\r\n":           "a newer version",
		"GET / HTTP/1.1\r\nWeir-Accepted: now\r\nContent-Length: 0\r\n\r\n":    "Weir-Accepted",
		"GET / HTTP/1.1\r\nWeir-Nonce: a\r\nContent-Length: 0\r\n\r\n":         "Weir-Nonce",
		"GET / HTTP/1.1\r\nWeir-Function: A.b.c\r\nContent-Length: 0\r\n\r\n":  "not a function name",
		"GET / HTTP/1.1\r\nContent-Length: 0\r\n\r\n":                          "Weir-Function is missing",
		"GET / HTTP/1.1\r\nWeir-Function: a.b\r\nContent-Length: 3\r\n\r\nab":  "the body has 2 bytes",
		"GET / HTTP/1.1\r\nWeir-Function: a.b\r\nContent-Length: -1\r\n\r\nab": "Content-Length",
		"GET / HTTP/1.1\r\nWeir-Function: a.b\r\n\r\n":                         "Content-Length is -1",
	} {
		if m, err := Decode([]byte(data)); err == nil || m != nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "message: ") {
			t.Errorf("%q: got %+v, %v, want %q", data, m, err, want)
		}
	}
}

// FuzzDecode checks that a decoded message does not change when it is encoded and decoded again.
func FuzzDecode(f *testing.F) {
	for _, m := range messages() {
		f.Add(m.Encode())
	}
	f.Add([]byte("GET / HTTP/1.1\nWeir-Function: a.b\nContent-Length: 0\nX: a\rb\n\n"))
	f.Add([]byte("GET / HTTP/1.1\nWeir-Function: a.b\nWeir-Accepted: 0000-01-01T00:00:00+01:00\nContent-Length: 0\n\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := Decode(data)
		if err != nil {
			return
		}
		// Encode writes no CR within a line, and only times in UTC.
		head := string(data[:len(data)-len(m.Body)])
		if _, offset := m.Accepted.Zone(); offset != 0 || strings.Count(head, "\r") != strings.Count(head, "\r\n") {
			return
		}
		for name := range m.Header { // dropped by Encode
			if name == metadataContentLength || !http1.ValidName(name) {
				delete(m.Header, name)
			}
		}
		again, err := Decode(m.Encode())
		if err != nil || !again.Accepted.Equal(m.Accepted) {
			t.Fatalf("%q: %v", data, err)
		}
		again.Accepted = m.Accepted
		if !reflect.DeepEqual(again, m) {
			t.Errorf("%q: got\n%+v, and then\n%+v", data, m, again)
		}
	})
}

// typical returns a call with a body of 1 KiB and the headers of a browser.
func typical() *Message {
	m := &Message{
		Function: function.Ref{Name: "resize", Namespace: "openfaas-fn"}, Method: "POST", Path: "/images/17?size=200", Host: "gateway.example:8080",
		Header: http.Header{}, Body: bytes.Repeat([]byte("x"), 1024), Accepted: time.Now(), CallID: "9b2f7c1e-4f0d-4a52-9f0e-3a5d1c2b7e11",
		Callback: "http://receiver.shop.svc:8080/done",
	}
	for i, name := range []string{"Accept", "Accept-Encoding", "Accept-Language", "Content-Type", "Cookie", "Origin", "Referer", "Traceparent", "User-Agent"} {
		m.Header[name] = []string{strings.Repeat("v", 10*i)}
	}
	return m
}

func BenchmarkMessage(b *testing.B) {
	m := typical()
	data := m.Encode()
	b.Run("encode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			m.Encode()
		}
	})
	b.Run("decode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := Decode(data); err != nil {
				b.Fatal(err)
			}
		}
	})
}
