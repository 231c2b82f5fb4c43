package memory_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// These requests are small while weir admits them, and then all grow at once.
//
//test:idle
func TestRequestsThatGrowLaterDoNotKillWeir(t *testing.T) {
	const chunked = "Transfer-Encoding: chunked\r\n\r\nfffff\r\n"
	for _, row := range []struct {
		name, request, fields string
		body                  int
	}{
		{"events", "GET /function/f?stall-upload&events&print=20000&stay", "\r\n", 0},
		{"uploads", "PUT /function/f?stay", chunked, 66_000},
	} {
		t.Run(row.name, func(t *testing.T) {
			r := newRig(t, 128, "embedded", "f")
			var conns []net.Conn
			for range 4000 {
				conn := r.dial(row.name)
				if conn == nil {
					r.checkAlive()
					t.FailNow()
				}
				defer conn.Close()
				fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n%s", row.request, row.fields)
				conns = append(conns, conn)
			}
			r.awaitShortage()
			r.release()
			for _, conn := range conns {
				if row.body > 0 {
					conn.Write(zeros[:row.body]) // fails if the request was rejected
				} else {
					conn.Read(make([]byte, 1))
				}
			}
			r.get(r.URL + "/healthz")
			for _, conn := range conns {
				conn.Close()
			}
			r.finish()
		})
	}
}

// As with gRPC, the size of these bodies is unknown, and they arrive without being read.
//
//test:idle
func TestUnreadHTTP2BodiesDoNotKillWeir(t *testing.T) {
	r := newRig(t, 128, "embedded", "f")
	var opened sync.WaitGroup
	allOpen := make(chan struct{})
	for range 4 {
		transport := &http.Transport{Protocols: &http.Protocols{}, MaxConnsPerHost: 1}
		transport.Protocols.SetUnencryptedHTTP2(true)
		t.Cleanup(transport.CloseIdleConnections)
		client := &http.Client{Transport: transport, Timeout: patience}
		for range 200 {
			opened.Add(1)
			markOpen := sync.OnceFunc(opened.Done)
			r.clients.Go(func() {
				defer markOpen()
				body := io.MultiReader(emptyReader(func() { markOpen(); <-allOpen }), bytes.NewReader(zeros[:400<<10]))
				request, _ := http.NewRequest(http.MethodPut, r.URL+"/function/f?stall-upload", body)
				response, err := client.Do(request)
				if err != nil {
					r.count("http2", "no response")
					return
				}
				defer response.Body.Close()
				r.count("http2", outcomeOf(response, 0))
			})
		}
	}
	opened.Wait()
	close(allOpen)
	r.awaitShortage()
	r.get(r.URL + "/healthz")
	r.finish()
}

// emptyReader ends when it has returned.
type emptyReader func()

func (e emptyReader) Read([]byte) (int, error) {
	e()
	return 0, io.EOF
}

// A client sends a body until it learns of the rejection. This one lets no response end, which a flood also delays.
//
//test:idle
func TestBodiesOfRejectedHTTP2RequestsDoNotKillWeir(t *testing.T) {
	r := newRig(t, 128, "embedded", "f")
	var header bytes.Buffer
	for _, field := range [][2]string{{":method", "PUT"}, {":scheme", "http"}, {":authority", "localhost"}, {":path", "/function/unknown"}, {"content-length", "400000"}} {
		hpack.NewEncoder(&header).WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	for range 4 {
		conn := r.dial("http2")
		if conn == nil {
			break
		}
		defer conn.Close()
		go io.Copy(io.Discard, conn)
		io.WriteString(conn, http2.ClientPreface)
		frames := http2.NewFramer(conn, nil)
		frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
		for i := range uint32(240) {
			frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, BlockFragment: header.Bytes(), EndHeaders: true})
			for range 15 {
				if err := frames.WriteData(2*i+1, false, zeros[:16<<10]); err != nil {
					r.checkAlive()
					t.Fatal(err)
				}
			}
		}
	}
	r.get(r.URL + "/function/f")
	r.finish()
}
