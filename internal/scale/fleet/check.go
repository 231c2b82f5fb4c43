package fleet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// checkUserAgent begins like the kubelet's, so that fwatchdog does not count a check as a request.
	checkUserAgent = "kube-probe/weir"
	// The kubelet has the same two limits.
	maxCheckBody      = 10 << 10
	maxCheckRedirects = 10
	maxCheckHeader    = 64 << 10
)

// runReadinessCheck makes a check as the kubelet would. It connects only to the check's port at ip.
func runReadinessCheck(ctx context.Context, ip string, c function.ReadinessCheck) error {
	addr := net.JoinHostPort(ip, strconv.Itoa(c.Port))
	dialer := dialer
	dialer.Timeout = urgentProbeTimeout // this may be the first connection to the pod
	dial := func(context.Context, string, string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) }
	if c.Scheme == "" {
		conn, err := dial(ctx, "", "")
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	transport := &http.Transport{
		DialContext: dial, DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxCheckHeader,
		// Like the kubelet: certificates do not name a pod's address, and only the status is used.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true,
	}
	if deadline, ok := ctx.Deadline(); ok { // a handshake would outlive the request
		transport.TLSHandshakeTimeout = max(time.Until(deadline), time.Millisecond)
	}
	defer transport.CloseIdleConnections()
	client := http.Client{Transport: transport, CheckRedirect: readinessRedirectPolicy}
	res, err := client.Do(newReadinessRequest(addr, c).WithContext(ctx))
	if err != nil {
		return errors.Unwrap(err) // without the URL, whose query may be secret
	}
	defer res.Body.Close()
	if res.StatusCode < 200 || res.StatusCode >= 400 {
		return fmt.Errorf("status %d", res.StatusCode)
	}
	if _, _, watchdog := readLimits(res.Header); c.NeedsWatchdog && !watchdog {
		return errors.New("the kubelet has not seen it pass")
	}
	_, err = io.Copy(io.Discard, io.LimitReader(res.Body, maxCheckBody))
	return err
}

func newReadinessRequest(addr string, c function.ReadinessCheck) *http.Request {
	target := &url.URL{Scheme: c.Scheme, Host: addr, Path: c.Path}
	if u, err := url.Parse(c.Path); err == nil {
		target.Path, target.RawPath, target.RawQuery = u.Path, u.RawPath, u.RawQuery
	}
	if !strings.HasPrefix(target.Path, "/") {
		target.Path = "/" + target.Path
	}
	header := http.Header{}
	for line := range strings.Lines(c.Header) {
		name, value, _ := strings.Cut(line, ":")
		header.Add(name, strings.TrimSpace(value))
	}
	if header["User-Agent"] == nil {
		header.Set("User-Agent", checkUserAgent)
	}
	if header["Accept"] == nil {
		header.Set("Accept", "*/*")
	} else if header.Get("Accept") == "" {
		header.Del("Accept")
	}
	return &http.Request{Method: http.MethodGet, URL: target, Header: header, Host: header.Get("Host")}
}

// readinessRedirectPolicy follows redirects within the port. A redirect to another host passes, as for the kubelet. The
// kubelet would follow a redirect to another port, so such a check is left to the kubelet.
func readinessRedirectPolicy(next *http.Request, via []*http.Request) error {
	switch first := via[0].URL; {
	case next.URL.Hostname() != first.Hostname():
		return http.ErrUseLastResponse
	case next.URL.Port() != first.Port():
		return errors.New("it redirects to another port")
	case len(via) >= maxCheckRedirects:
		return errors.New("too many redirects")
	}
	return nil
}
