package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

const upgradeX = "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n"

// echo accepts any upgrade. It sends "hello." with the head, then all data that it
// receives, and ".bye" when the client has closed its sending side.
func echo(c net.Conn, br *bufio.Reader) {
	r, err := http.ReadRequest(br)
	if err != nil || !strings.EqualFold(r.Header.Get("Connection"), "upgrade") {
		io.WriteString(c, "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
		return
	}
	fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\nX-Key: k\r\n\r\nhello.", r.Header.Get("Upgrade"))
	io.Copy(c, br)
	io.WriteString(c, ".bye")
}

func TestUpgrade(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, echo)))
		f.timeout = maxWait
		for _, protocol := range []string{"websocket", "WebSocket", "WEBSOCKET", "chat/2"} {
			// The client sends its first bytes together with the head, before the response.
			c := send(t, f.Server, "GET /ws HTTP/1.1\r\nHost: h\r\nConnection: keep-alive, Upgrade\r\nUpgrade: "+protocol+"\r\n\r\nearly,")
			br := bufio.NewReader(c)
			res, err := http.ReadResponse(br, nil)
			if err != nil || res.StatusCode != 101 || res.Header.Get("Upgrade") != protocol || res.Header.Get("X-Key") != "k" {
				t.Fatalf("%s: %v %v", protocol, res, err)
			}
			io.WriteString(c, "late")
			c.(*net.TCPConn).CloseWrite()
			if all, err := io.ReadAll(br); err != nil || string(all) != "hello.early,late.bye" {
				t.Errorf("%s: %q %v", protocol, all, err)
			}
			if err := f.wait(t); err != nil {
				t.Error(err)
			}
		}
	})
}

// An upgrade to another version of HTTP is not forwarded, in any spelling. Otherwise the
// client could send requests that are not counted.
func TestNoUpgradeToHTTP(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		received := make(chan http.Header, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			if r, err := http.ReadRequest(br); err == nil {
				received <- r.Header
				io.WriteString(c, okResponse)
			}
		})))
		for _, c := range []struct{ header, want string }{
			{"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk", ""},
			{"Connection: upgrade\r\nUpgrade: H2C\r\nHttp2-settings: AAMAAABk", ""},
			{"Connection: Upgrade\r\nConnection: HTTP2-Settings\r\nUpgrade: h2c-14,\r\nUpgrade: HTTP/2.0", ""},
			{"Connection: Upgrade\r\nUpgrade: TLS/1.0, HTTP/1.1", ""},
			{"Connection: Upgrade\r\nUpgrade: websocket, h2c", "websocket"},
			{"Connection: Upgrade\r\nUpgrade: h2c\r\nUpgrade: websocket, chat/2", "websocket, chat/2"},
			{"Upgrade: websocket", ""},
		} {
			if res, body, err := exchangeRaw(t, f.Server, "GET / HTTP/1.1\r\nHost: h\r\n"+c.header+"\r\n\r\n"); err != nil || body != "ok" {
				t.Fatal(c.header, status(res), err)
			}
			h := receive(t, received)
			if got := strings.Join(h.Values("Upgrade"), "|"); got != c.want || h["Http2-Settings"] != nil || (h["Connection"] != nil) != (c.want != "") {
				t.Errorf("%q was forwarded as %v, want %q", c.header, h, c.want)
			}
		}
	})
}

func TestUpgradeRejected(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		const upgrade = "GET / HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
		for _, c := range []struct {
			request, response string
			want              int
		}{
			{upgrade, "HTTP/1.1 426 No\r\nContent-Length: 0\r\n\r\n", 426},
			{upgrade, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", 200},
			{upgrade, "HTTP/1.1 101 Other\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 0\r\n\r\n", 502},
			{upgrade, "HTTP/1.1 101 Nothing\r\n\r\n", 502},
			{strings.Replace(upgrade, "websocket", "websocket, h2c", 1), "HTTP/1.1 101 Other\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n", 502},
			{getX, "HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", 502},
		} {
			f := newProxyServer(t, via, newProxy(t, rawUpstream(t, respondOnce(c.response))))
			if res, _, err := exchangeRaw(t, f.Server, c.request); err != nil || res.StatusCode != c.want {
				t.Errorf("%q: %v %v, want %d", c.response, status(res), err, c.want)
			}
		}
	})
}

// An upgraded connection is closed on both sides when the Proxy is closed, and when the
// client resets its connection.
func TestUpgradeCloses(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		closed := make(chan struct{}, 1)
		f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			echo(c, br)
			closed <- struct{}{}
		})))
		for _, closes := range []string{"client", "proxy"} {
			c := send(t, f.Server, upgradeX)
			br := bufio.NewReader(c)
			if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 101 {
				t.Fatal(status(res), err)
			}
			if closes == "client" {
				c.(*net.TCPConn).SetLinger(0) // sends a reset
				c.Close()
			} else {
				f.p.Close()
				io.Copy(io.Discard, br)
			}
			receive(t, closed)
			if err := f.wait(t); err != nil {
				t.Errorf("closed by the %s: %v", closes, err)
			}
		}
	})
}
