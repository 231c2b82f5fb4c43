package gateway

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// ServicePorts accepts connections to the functions' own Services, which reach weir while no pod is
// ready. Each port of a Service has its own port here, so that the connection identifies the
// function: the Host of a request may be any name. On one machine, it opens the ports of weir/listen in the same way.
type ServicePorts struct {
	// TakeCredentials returns the credentials of a request, and removes weir's password from it. It is called only for a
	// function with private paths, and may be replaced before Run. By default, no request has any.
	TakeCredentials func(*http.Request) function.Caller

	// OwnHandler returns the handler for a port of weir/listen that has just been opened. OwnHost is where that port is opened,
	// unless the function names an address. Set both before Run if a function can have that label.
	OwnHandler func(function.Ref, net.Listener) http.Handler
	OwnHost    string

	g         *Gateway
	newServer func(http.Handler) *httpserver.Server

	mu     sync.Mutex
	open   map[int]*openPort // by port
	closed bool
	// failed has the ports whose error was logged.
	failed map[int]bool
	// complete: the ports of all functions were opened once.
	complete atomic.Bool
}

type openPort struct {
	function.ServicePort
	// own is set for the port of weir/listen, and ServicePort for that of a Service.
	own    function.OwnAddress
	ref    function.Ref
	server portServer
}

// portServer serves one port. *httpserver.Server is one.
type portServer interface {
	Serve(l net.Listener) error
	Shutdown(ctx context.Context) error
	Close() error
}

const (
	// portUpdateInterval is the minimum time between two updates of the ports.
	portUpdateInterval = 20 * time.Millisecond
	// portRetryInterval is how often a port is tried again: one that cannot be opened here, or one
	// of a pod that accepts no connections yet.
	portRetryInterval = 100 * time.Millisecond
	// removedPortTimeout limits the requests to a port that was removed.
	removedPortTimeout = time.Minute
)

// NewServicePorts returns the ports of all functions of the Fleet. newServer returns a server for one
// port. Run opens the ports. NewServicePorts must be called once, before requests arrive.
func (g *Gateway) NewServicePorts(newServer func(http.Handler) *httpserver.Server) *ServicePorts {
	g.servicePorts = &ServicePorts{g: g, newServer: newServer, open: map[int]*openPort{}, failed: map[int]bool{}}
	g.servicePorts.TakeCredentials = func(*http.Request) function.Caller { return nil }
	return g.servicePorts
}

// servicePortsOpen reports whether the ports of all functions were opened once. Before that, no
// Service may have this instance as an endpoint.
func (g *Gateway) servicePortsOpen() bool {
	return g.servicePorts == nil || g.servicePorts.complete.Load()
}

// UnopenedOwnPort returns the weir/listen of a function as an invalid setting, if its port could not be opened.
func (g *Gateway) UnopenedOwnPort(fn *function.Function) []function.InvalidSetting {
	s, port := g.servicePorts, fn.Spec.Listen.Port
	if s == nil || port == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.failed[port] {
		return nil
	}
	return []function.InvalidSetting{{
		Object: fn.Ref.String(), Key: function.ListenAnnotation, Value: strconv.Itoa(port),
		Expected: "a free port that this user may open; weir keeps trying, and its log has the error",
	}}
}

// Run opens and closes ports as the functions change, until ctx is done. The ports stay open when Run returns.
func (s *ServicePorts) Run(ctx context.Context) error {
	synced := s.g.cfg.Fleet.Synced()
	for {
		changed := s.g.cfg.Fleet.Changed()
		var retry <-chan time.Time
		if !s.syncListeners() {
			retry = time.After(portRetryInterval)
		}
		if s.complete.Load() {
			synced = nil // blocks
		}
		select {
		case <-changed:
		case <-synced:
		case <-retry:
		case <-ctx.Done():
			return nil
		}
		if wait.Sleep(ctx, portUpdateInterval) != nil {
			return nil
		}
	}
}

// syncListeners opens and closes ports. It returns false if one could not be opened.
func (s *ServicePorts) syncListeners() (ok bool) {
	synced := s.g.cfg.Fleet.IsSynced()
	wanted := map[int]openPort{}
	for e := range s.g.cfg.Fleet.All() {
		fn := e.Function()
		for _, p := range fn.ServicePorts {
			wanted[p.Listen] = openPort{ServicePort: p, ref: fn.Ref}
		}
		if own := fn.Spec.Listen; own.Port != 0 {
			wanted[own.Port] = openPort{own: own, ref: fn.Ref}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return true
	}
	for port, p := range s.open {
		if w, found := wanted[port]; !found || w.ServicePort != p.ServicePort || w.own != p.own || w.ref != p.ref {
			delete(s.open, port)
			go p.stop()
		}
	}
	ok = true
	for port, w := range wanted {
		if s.open[port] == nil && !s.listen(port, w) {
			ok = false
		}
	}
	if synced {
		s.complete.Store(true)
	}
	return ok
}

func (s *ServicePorts) listen(port int, p openPort) (listening bool) {
	name, open := "port for a function's Service", s.openServicePort
	if p.own.Port != 0 {
		name, open = "port of "+function.ListenAnnotation, s.openOwnPort
	}
	l, err := open(&p)
	if err != nil {
		if !s.failed[port] {
			s.failed[port] = true
			s.g.cfg.Log.Warn(name+" not opened; trying again", "function", p.ref.String(), "port", port, "error", err)
		}
		return false
	}
	delete(s.failed, port)
	s.open[port] = &p
	go func() {
		if err := p.server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.g.cfg.Log.Error(name+" failed", "function", p.ref.String(), "port", port, "error", err)
		}
	}()
	return true
}

// openOwnPort listens on the port of weir/listen, and sets its server.
func (s *ServicePorts) openOwnPort(p *openPort) (net.Listener, error) {
	l, err := socket.ListenHTTP(net.JoinHostPort(cmp.Or(p.own.Host, s.OwnHost), strconv.Itoa(p.own.Port)))
	if err != nil {
		return nil, err
	}
	p.server = s.newServer(s.OwnHandler(p.ref, l))
	return l, nil
}

// openServicePort listens on the port for a Service, and sets its server.
func (s *ServicePorts) openServicePort(p *openPort) (net.Listener, error) {
	l, err := net.Listen("tcp", ":"+strconv.Itoa(p.Listen))
	if err != nil {
		return nil, err
	}
	switch h := (&serviceHandler{g: s.g, ref: p.ref, port: p.Target, hostSuffix: ":" + strconv.Itoa(p.Listen), takeCredentials: s.TakeCredentials}); {
	case p.TCP:
		p.server = newProtocolDetectingServer(s.newServer(h), newTCPServer(s.g, p.ref, p.Target), scrapeDetectBytes, h.beginsEndpointScrape)
	case p.Detect:
		p.server = newProtocolDetectingServer(s.newServer(h), newTCPServer(s.g, p.ref, p.Target), protocolDetectBytes, beginsHTTPRequest)
	default:
		server := s.newServer(h)
		server.OnNotHTTP = h.reportNotHTTP
		p.server = server
	}
	return l, nil
}

// stop finishes the requests to a port that is no longer in use.
func (p *openPort) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), removedPortTimeout)
	defer cancel()
	_ = p.server.Shutdown(ctx)
	_ = p.server.Close()
}

// stopAccepting closes the ports to new connections, so that Run opens none again, and returns their servers.
func (s *ServicePorts) stopAccepting() []portServer {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	all := make([]portServer, 0, len(s.open))
	for _, p := range s.open {
		all = append(all, p.server)
	}
	return all
}

// httpServers returns the servers of the ports that serve only HTTP, as all do on one machine.
func (s *ServicePorts) httpServers() (servers []*httpserver.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.open {
		if server, ok := p.server.(*httpserver.Server); ok {
			servers = append(servers, server)
		}
	}
	return servers
}

// Shutdown stops accepting connections, and waits for the running requests until ctx is done.
func (s *ServicePorts) Shutdown(ctx context.Context) error {
	var all sync.WaitGroup
	var failed atomic.Pointer[error]
	for _, server := range s.stopAccepting() {
		all.Go(func() {
			if err := server.Shutdown(ctx); err != nil {
				failed.Store(&err)
			}
		})
	}
	all.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// Close closes all ports and their connections.
func (s *ServicePorts) Close() error {
	for _, server := range s.stopAccepting() {
		_ = server.Close()
	}
	return nil
}

// serviceHandler serves the requests to one port of a function's own Service. They get the same
// responses as from a pod, so weir's routes, weir/keys and CORS settings do not apply. Private paths stay private.
type serviceHandler struct {
	g    *Gateway
	ref  function.Ref
	port int // of the pods, 0 for the function's own port
	// hostSuffix is the end of the Host of a request for this port of weir.
	hostSuffix      string
	takeCredentials func(*http.Request) function.Caller

	isHTTP   atomic.Bool               // a request has arrived
	reported atomic.Pointer[time.Time] // the last Event NotHTTP
}

func (h *serviceHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !h.isHTTP.Load() {
		h.isHTTP.Store(true)
	}
	target, ok := RequestTarget(w, r)
	if !ok {
		return
	}
	e := h.g.cfg.Fleet.Get(h.ref)
	if e == nil {
		WriteError(w, &ErrorResponse{Status: http.StatusServiceUnavailable, Reason: string(dispatch.ReasonDeleted), Text: "function " + h.ref.String() + " was deleted"})
		return
	}
	if h.isEndpointScrape(r) {
		h.g.metrics.healthChecks.WithLabelValues(h.ref.String(), "answered").Inc()
		respondToEndpointScrape(w)
		return
	}
	if h.port == 0 && ServeHealthCheck(w, r, e, target) {
		return
	}
	if h.hidesRequest(r, &e.Function().Spec.Access, target) {
		h.g.writePrivateError(w, r, e)
		return
	}
	inv := h.g.newInvocation(w, r, e, target)
	inv.viaService, inv.waiter.Port = true, h.port
	inv.serve()
}

// hasReadyPod reports whether the provider sends connections of the function's Service to a pod.
func hasReadyPod(e *fleet.Entry) bool {
	for _, p := range e.Pods() {
		if info := p.Info(); info.Ready && !info.Stopping {
			return true
		}
	}
	return false
}

// awaitPort pauses after a pod has refused a connection to a port other than the function's, which the
// pod may open later.
func awaitPort(ctx context.Context, w *dispatch.Waiter) error {
	if time.Now().After(w.Deadline()) {
		return newError(reasonPortNotOpen, "the function's pods accept no connections to port %d", w.Port)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(portRetryInterval):
		return nil
	}
}
