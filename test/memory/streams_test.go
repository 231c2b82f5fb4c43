package memory_test

import (
	"io"
	"net/http"
	"testing"
)

// openStreams opens HTTP/2 streams one after the other, with this window, and reads so many bytes of each.
func openStreams(r *rig, count int, contentType, query string, window int, read int64) {
	transport := &http.Transport{Protocols: &http.Protocols{}, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: window}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	r.t.Cleanup(transport.CloseIdleConnections)
	for i := range count {
		request, _ := http.NewRequest(http.MethodPost, r.URL+"/function/grpc?"+query, nil)
		request.Header.Set("Content-Type", contentType)
		response, err := transport.RoundTrip(request)
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(func() { response.Body.Close() })
		if _, err := io.CopyN(io.Discard, response.Body, read); err != nil {
			r.t.Fatalf("stream %d: %v: %v", i, err, response.Header)
		}
	}
}

// These responses have no length, and pile up in weir, because their client has stopped reading.
//
//test:idle
func TestUnreadGRPCResponsesDoNotKillWeir(t *testing.T) {
	r := newRig(t, 128, "embedded", "grpc")
	openStreams(r, 800, "application/grpc", "print=1&stall&then=400000&stay", 1, 1)
	r.release()
	// Each takes 256 KiB, so no more than 500 can stay.
	r.await("weir has cut what does not fit", func() bool { return r.running.Load() <= 500 })
	r.get(r.URL + "/healthz")
}

// An idle stream needs no large buffer, also after a long message.
//
//test:idle
func TestIdleHTTP2StreamsFit(t *testing.T) {
	for name, contentType := range map[string]string{"grpc": "application/grpc", "events": "text/plain"} {
		t.Run(name, func(t *testing.T) {
			openStreams(newRig(t, 128, "embedded", "grpc"), 1100, contentType, "print=30000&stall&"+name, 64<<10, 30_000)
		})
	}
}
