package callback

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Limits for the response of a receiver. Only its status and Retry-After are used; the body is read
// so that the connection can be reused.
const (
	maxResponseHeader = 64 << 10
	maxResponseBody   = 64 << 10
)

// maxIdleConnections is the maximum number of idle connections to all receivers. idleConnTimeout is shorter
// than the usual timeout of servers.
const (
	maxIdleConnections = 256
	idleConnTimeout    = 30 * time.Second
)

// Client checks callback URLs, and sends callbacks to them. Several goroutines can use it at once.
type Client struct {
	// Transport connects only to allowed addresses. A test may replace it before the first Post.
	Transport http.RoundTripper
	// strangerTransport has its own connections, because an address is checked only when one is opened.
	strangerTransport http.RoundTripper

	cfg       Config
	functions *fleet.Fleet
	guard     *addressGuard
	own       map[string]bool
}

// NewClient returns a Client, or an error if cfg.Allow or cfg.Own is not valid. It looks in functions for those that
// weir's own URLs name.
func NewClient(cfg Config, functions *fleet.Fleet) (*Client, error) {
	guard, err := newAddressGuard(cfg.Allow)
	if err != nil {
		return nil, err
	}
	guard.denyPrivate = cfg.DenyPrivate
	guard.isInCluster = cfg.IsInCluster
	own, err := parseOwnHosts(cfg.Own)
	if err != nil {
		return nil, err
	}
	c := &Client{cfg: cfg.WithDefaults(), functions: functions, guard: guard, own: own}
	c.Transport = c.transport(false)
	c.strangerTransport = c.transport(true)
	return c, nil
}

// transport returns a client for HTTP/1.1 that connects only to allowed addresses.
func (c *Client) transport(forStranger bool) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return c.dial(ctx, network, address, forStranger)
		},
		TLSClientConfig:        &tls.Config{RootCAs: c.cfg.RootCAs, MinVersion: tls.VersionTLS12},
		TLSNextProto:           map[string]func(string, *tls.Conn) http.RoundTripper{},
		TLSHandshakeTimeout:    c.cfg.Timeout,
		MaxResponseHeaderBytes: maxResponseHeader,
		MaxIdleConns:           max(maxIdleConnections, 2*c.cfg.Concurrency),
		MaxIdleConnsPerHost:    c.cfg.Concurrency,
		IdleConnTimeout:        idleConnTimeout,
		DisableCompression:     true,
	}
}

// dial checks the address after the DNS lookup, so that a name cannot change its address between
// the check and the connection.
func (c *Client) dial(ctx context.Context, network, address string, forStranger bool) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	d := net.Dialer{Resolver: c.cfg.Resolver, Timeout: c.cfg.Timeout}
	if c.guard.allowsHost(host) {
		return d.DialContext(ctx, network, address)
	}
	var allowed atomic.Bool // at least one address of the name
	var refused atomic.Pointer[error]
	d.ControlContext = func(_ context.Context, _, address string, _ syscall.RawConn) error {
		addr, err := netip.ParseAddrPort(address)
		if err == nil {
			err = c.guard.checkAddressOf(host, addr.Addr(), forStranger)
		}
		if errors.Is(err, ErrRefused) {
			refused.Store(&err)
		} else {
			allowed.Store(true)
		}
		return err
	}
	// The error is ErrRefused only if all addresses were refused. Otherwise another attempt may succeed.
	conn, err := d.DialContext(ctx, network, address)
	if allowed.Load() && errors.Is(err, ErrRefused) {
		err = errors.New("no connection to the allowed addresses")
	} else if !allowed.Load() && refused.Load() != nil {
		err = *refused.Load()
	}
	return conn, err
}

// Post sends the callback once, and returns the response of the receiver. The error wraps ErrRefused if no address of the
// receiver is allowed, so that another attempt is pointless.
func (c *Client) Post(ctx context.Context, to *Receiver, m *storage.Message) (statusCode int, responseHeader http.Header, postErr error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.url.String(), bytes.NewReader(m.Body))
	if err != nil {
		return 0, nil, err
	}
	req.Header = m.Header.Clone()
	delete(req.Header, storage.HeaderDataset)
	delete(req.Header, contract.HeaderVisitor)
	storage.RemoveCaller(req.Header)
	if req.Header.Get("User-Agent") == "" {
		req.Header.Set("User-Agent", "weir")
	}
	transport := c.Transport
	if m.Caller().IsStranger() {
		transport = c.strangerTransport
		req.Header.Add("Via", "1.1 weir") // if the receiver is a weir, such as this one by another name, the caller stays a stranger
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxResponseBody) // to reuse the connection
	return resp.StatusCode, resp.Header, nil
}

// AsCall returns a callback to one of weir's own functions as a call of that function.
func (r *Receiver) AsCall(callback *storage.Message, now time.Time) *storage.Message {
	m := &storage.Message{
		Function: r.Ref, Method: http.MethodPost, Path: r.Path, Host: r.url.Host,
		Header: callback.Header, Body: callback.Body, CallID: callback.CallID, Accepted: now,
	}
	if r.async {
		m.Callback = m.Header.Get(contract.HeaderCallbackURL)
	}
	m.Header.Del(contract.HeaderCallbackURL) // functions log headers
	return m
}

// ErrorWithoutURL returns the text of an error without the URL, whose query may be secret.
func ErrorWithoutURL(err error) string {
	if about, ok := errors.AsType[*url.Error](err); ok {
		err = about.Err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	return storage.TruncateReason(err.Error())
}
