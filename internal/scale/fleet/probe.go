package fleet

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Limits for what a probe reads. Any program may listen at the address.
const (
	maxProbeHeader      = 8 << 10
	maxProbeBody        = 256
	maxInterimResponses = 5 // 1xx responses before the final one
)

// probeRequest describes one probe.
type probeRequest struct {
	addr    string
	timeout time.Duration
	// connectOnly: only check whether the port accepts connections.
	connectOnly bool
	// checksOnly: make no connection, except for the pod's checks.
	checksOnly bool
	// conn is the connection of the last probe, or nil. With keepAlive the connection stays
	// open after this probe.
	conn      *probeConn
	keepAlive bool
}

// probeOutcome is how a probe ended.
type probeOutcome uint8

const (
	outcomeLocalError  probeOutcome = iota // this machine lacks resources for a probe
	outcomeUnreachable                     // no connection
	outcomeNoResponse                      // outcomeConnected, but no complete response
	outcomeConnected                       // connected; the probe ends here, because connectOnly is set
	outcomeNotHTTP                         // the response is not HTTP
	outcomeResponded
	outcomeSkipped // checksOnly is set
)

// probeResult is the result of a probe.
type probeResult struct {
	outcome  probeOutcome
	response readyResponse // if responded
	timeout  bool
	conn     *probeConn // to be used by the next probe, or nil
	err      error      // if outcomeLocalError or unreachable
	// failures counts consecutive probes that timed out or got no response, including
	// this one.
	failures uint8
}

// readyResponse is the response of /_/ready.
type readyResponse struct {
	status int
	// watchdog: it has valid headers of fwatchdog.
	watchdog              bool
	maxInflight, maxQueue int
	body                  string
	// likeOfWatchdog: of-watchdog responds without a body, or passes on a response of its handler with a duration.
	likeOfWatchdog   bool
	light, fairQueue string
	condition        HandlerCondition
}

// badGateway reports whether the status is one that a proxy in front of the pod, such as a service
// mesh's sidecar, sends while the pod itself is unreachable.
func (r readyResponse) badGateway() bool { return r.status >= 502 && r.status <= 504 }

// probeConn is a connection with its read buffer.
type probeConn struct {
	net.Conn
	in *bufio.Reader
}

var dialer = net.Dialer{
	KeepAlive:     -1, // a probe is too short to need it
	FallbackDelay: -1, // a pod has only one address
}

// localErrors are caused by this machine: no free file descriptor, port or memory. If they
// counted as an unreachable pod, weir would consider all pods unreachable at once.
var localErrors = []error{syscall.EMFILE, syscall.ENFILE, syscall.EADDRNOTAVAIL, syscall.ENOBUFS, syscall.ENOMEM}

func isLocalError(err error) bool {
	return slices.ContainsFunc(localErrors, func(local error) bool { return errors.Is(err, local) })
}

// probePod makes one probe. If the pod has closed the connection of the last probe, it
// opens a new one.
func probePod(parent context.Context, r *probeRequest) probeResult {
	if r.checksOnly {
		return probeResult{outcome: outcomeSkipped, conn: r.conn}
	}
	ctx, cancel := context.WithTimeout(parent, r.timeout)
	defer cancel()
	if r.conn != nil {
		if r.connectOnly {
			_ = r.conn.Close()
		} else if out := r.conn.get(ctx, r); out.outcome == outcomeResponded || out.timeout {
			return out
		}
	}
	var conn net.Conn
	var err error
	if proxy.NeedsLookup(r.addr) { // the lookup must not use up the time for the connection and the response
		named := dialer
		named.Timeout = r.timeout
		conn, err = proxy.Dial(parent, named, "tcp", r.addr)
		ctx, cancel = context.WithTimeout(parent, r.timeout)
		defer cancel()
	} else {
		conn, err = dialer.DialContext(ctx, "tcp", r.addr)
	}
	if err != nil {
		if isLocalError(err) {
			return probeResult{err: err}
		}
		return probeResult{outcome: outcomeUnreachable, err: err, timeout: ctx.Err() != nil || isTimeout(err)}
	}
	if r.connectOnly {
		_ = conn.Close()
		return probeResult{outcome: outcomeConnected}
	}
	return (&probeConn{Conn: conn}).get(ctx, r)
}

// get requests /_/ready. It closes the connection unless the result contains it.
func (c *probeConn) get(ctx context.Context, r *probeRequest) (out probeResult) {
	if deadline, ok := ctx.Deadline(); ok {
		_ = c.SetDeadline(deadline) // if this fails, so does the write below
	}
	// If ctx ends before the deadline, abort.
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	out.outcome = outcomeNoResponse
	reusable := false
	defer func() {
		if stop() && reusable {
			out.conn = c
		} else {
			_ = c.Close()
		}
	}()
	err := c.writeRequest(r)
	if err == nil {
		if c.in == nil {
			c.in = bufio.NewReaderSize(nil, 1<<10)
		}
		source := &limitedReader{r: c.Conn, left: maxProbeHeader + maxProbeBody}
		c.in.Reset(source)
		out.response, reusable, err = readResponse(c.in, source)
		switch {
		case err == nil:
			out.outcome = outcomeResponded
		case errors.Is(err, errNotHTTP):
			out.outcome, err = outcomeNotHTTP, nil
		}
	}
	out.timeout = err != nil && isTimeout(err)
	reusable = reusable && r.keepAlive && out.response.watchdog
	return out
}

func (c *probeConn) writeRequest(r *probeRequest) error {
	var b [192]byte
	text := append(b[:0], "GET "+contract.ReadyPath+" HTTP/1.1\r\nHost: "...)
	text = append(text, r.addr...)
	text = append(text, "\r\nUser-Agent: weir\r\n"...)
	if !r.keepAlive {
		text = append(text, "Connection: close\r\n"...)
	}
	_, err := c.Write(append(text, "\r\n"...))
	return err
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}

var errNotHTTP = errors.New("not an HTTP response")

// getRequest tells http.ReadResponse that the response belongs to a GET.
var getRequest = &http.Request{Method: http.MethodGet}

// limitedReader reads at most left bytes. It keeps the last error, because
// http.ReadResponse replaces it with its own.
type limitedReader struct {
	r    io.Reader
	left int
	err  error
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.left <= 0 {
		return 0, errNotHTTP // no watchdog sends that much
	}
	n, err := l.r.Read(p[:min(len(p), l.left)])
	l.left -= n
	if err != nil {
		l.err = err
	}
	return n, err
}

// readResponse reads one response from in, which reads from source. reusable reports
// whether the connection can be used for another request. Only the body of a watchdog is
// read, up to maxProbeBody. Errors are errNotHTTP or those of source, after which the
// response is incomplete.
func readResponse(in *bufio.Reader, source *limitedReader) (r readyResponse, reusable bool, err error) {
	const proto = "HTTP/"
	// Byte by byte: another program may send fewer than five bytes and then wait for input.
	for n := range len(proto) {
		head, err := in.Peek(n + 1)
		if err != nil {
			return r, false, err
		}
		if string(head) != proto[:n+1] {
			return r, false, errNotHTTP
		}
	}
	var res *http.Response
	for range maxInterimResponses {
		res, err = http.ReadResponse(in, getRequest)
		if err != nil || res.StatusCode >= 200 || res.StatusCode == http.StatusSwitchingProtocols {
			break
		}
	}
	if err != nil && source.err != nil {
		return r, false, source.err
	} else if err != nil {
		return r, false, errNotHTTP
	}
	if res.StatusCode < 200 {
		return r, false, errNotHTTP
	}
	r.status = res.StatusCode
	r.maxInflight, r.maxQueue, r.watchdog = readLimits(res.Header)
	if !r.watchdog {
		r.likeOfWatchdog = res.ContentLength == 0 && (r.status == 200 || r.status == 429 || r.status == 503) ||
			res.Header.Get(contract.HeaderDuration) != ""
		return r, false, nil
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, maxProbeBody))
	if err != nil && source.err == nil {
		return readyResponse{}, false, errNotHTTP
	} else if err != nil {
		return readyResponse{}, false, source.err
	}
	rest, err := res.Body.Read(make([]byte, 1))
	r.light, r.fairQueue = res.Header.Get(contract.HeaderLightRequests), res.Header.Get(contract.HeaderFairQueue)
	r.condition = conditions[res.Header.Get(contract.HeaderHandlerCondition)]
	r.body = string(bytes.TrimSpace(body))
	return r, rest == 0 && errors.Is(err, io.EOF) && !res.Close && in.Buffered() == 0, nil
}

// readLimits reads the headers of a watchdog. ok is false if there are none or they are
// invalid.
func readLimits(h http.Header) (inflight, queue int, ok bool) {
	if len(h.Values(contract.HeaderMaxInflight)) != 1 || len(h.Values(contract.HeaderMaxQueue)) > 1 {
		return 0, 0, false
	}
	inflight, ok = parseLimit(h.Get(contract.HeaderMaxInflight))
	if text := h.Get(contract.HeaderMaxQueue); text != "" && ok {
		queue, ok = parseLimit(text)
	}
	if !ok {
		return 0, 0, false
	}
	return inflight, queue, true
}

// parseLimit accepts up to nine digits, so that the sum of two limits fits into any int.
func parseLimit(s string) (int, bool) {
	if len(s) > 9 {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 10, 31)
	return int(n), err == nil
}

const (
	// maxProbeFailures is how many consecutive probes of a started pod must fail before it
	// counts as not started. A single one may fail because the pod had no CPU.
	maxProbeFailures = 2
	// assumeNoWatchdogAfter is the number of probes without a response after which a ready pod
	// is assumed to have no fwatchdog.
	assumeNoWatchdogAfter = 3
)

// statusAfterProbe returns a pod's status after a probe. ready is Pod.isAppReady for a pod without fwatchdog.
func statusAfterProbe(old PodStatus, ready bool, r probeResult) PodStatus {
	switch r.outcome {
	case outcomeResponded:
		if r.response.watchdog {
			return watchdogStatus(r.response)
		}
		if r.response.badGateway() && old.Kind != KindNoWatchdog && (old.Kind == KindWatchdog || !ready) {
			return unreachableStatus(old)
		}
		return noWatchdogStatus(ready)
	case outcomeNotHTTP, outcomeConnected:
		return noWatchdogStatus(ready)
	case outcomeSkipped:
		s := noWatchdogStatus(ready)
		s.Assumed = old.Assumed
		return s
	case outcomeNoResponse:
		if old.Kind == KindNoWatchdog || old.Kind == KindUnknown && ready && r.failures >= assumeNoWatchdogAfter {
			s := noWatchdogStatus(ready)
			s.Assumed = true
			return s
		}
	}
	if old.State == PodStarted && r.failures > 0 && r.failures < maxProbeFailures && (old.Kind == KindWatchdog || ready) {
		return old
	}
	return unreachableStatus(old)
}

func watchdogStatus(r readyResponse) PodStatus {
	s := PodStatus{Kind: KindWatchdog, MaxInflight: r.maxInflight, MaxQueue: r.maxQueue, Light: r.light, FairQueue: r.fairQueue, Condition: r.condition}
	switch {
	case r.status >= 200 && r.status < 300: // a ready_path may respond with any 2xx
		s.State, s.HasFreeSlot = PodStarted, true
	case r.status == http.StatusTooManyRequests:
		s.State = PodStarted
	case r.status == http.StatusServiceUnavailable && r.body == contract.RejectDraining:
		s.State = PodStopping
	case r.status == http.StatusServiceUnavailable && lackingResource(r.body) != "":
		s.State, s.LacksResources = PodStarted, true
		s.Lacks = lackingResource(r.body)
	case r.status == http.StatusServiceUnavailable && r.condition == ConditionFailed:
		s.State, s.HasFreeSlot = PodStarted, true
	}
	return s
}

// lackingResource returns the resource because of which a watchdog is not ready, or "". The body
// begins with its name. A watchdog checks resources only after its handler has started;
// any other reason means that the handler has not started.
func lackingResource(body string) contract.Resource {
	resource, _, _ := strings.Cut(body, ":")
	if contract.IsResource(resource) {
		return contract.Resource(resource)
	}
	return ""
}

// noWatchdogStatus is the status of a reachable pod without fwatchdog.
func noWatchdogStatus(ready bool) PodStatus {
	s := PodStatus{Kind: KindNoWatchdog}
	if ready {
		s.State, s.HasFreeSlot = PodStarted, true
	}
	return s
}

// unreachableStatus is the status of an unreachable pod. Its kind and limits remain known.
func unreachableStatus(s PodStatus) PodStatus {
	s.State, s.HasFreeSlot, s.LacksResources = PodStarting, false, false
	s.Lacks = ""
	return s
}
