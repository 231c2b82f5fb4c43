// Package httpservertest starts servers of package httpserver for tests.
package httpservertest

import (
	"net"
	"net/http"

	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/socket"
)

// Server is a running server, like httptest.Server.
type Server struct {
	*httpserver.Server
	URL      string
	Listener net.Listener
	client   *http.Client
	done     chan struct{}
}

// Start serves handler on a port of the loopback interface. set changes the server before that.
func Start(handler http.Handler, set ...func(*httpserver.Server)) *Server {
	l, err := socket.ListenHTTP("127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	s := &Server{
		Server: &httpserver.Server{Handler: handler}, URL: "http://" + l.Addr().String(), Listener: l,
		client: &http.Client{Transport: &http.Transport{}}, done: make(chan struct{}),
	}
	for _, f := range set {
		f(s.Server)
	}
	go func() {
		defer close(s.done)
		_ = s.Serve(l)
	}()
	return s
}

// Client returns a client whose connections Close closes.
func (s *Server) Client() *http.Client { return s.client }

// Close closes the listener and all connections. It may be called more than once.
func (s *Server) Close() {
	_ = s.Server.Close()
	<-s.done
	s.client.CloseIdleConnections()
}
