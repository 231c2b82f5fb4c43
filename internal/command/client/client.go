// Package client uses the API of a running weir, and finds the instances that run on this machine.
package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
)

const (
	connectTimeout = 10 * time.Second
	// requestTimeout is longer than weir itself waits for its provider or its store.
	requestTimeout = 15 * time.Second
	// submitTimeout is longer than weir waits for the body of a call and for its store.
	submitTimeout = 75 * time.Second
	// maxResponseBytes has room for a dead letter with the largest body and result, in base64.
	maxResponseBytes = 64 << 20
	// maxErrorText limits the text of an error response.
	maxErrorText = 1 << 10
)

// Error is a response of weir with an error status.
type Error struct {
	Status int
	Code   string // may be empty
	Text   string
}

func (e *Error) Error() string { return e.Text }

// HasStatus reports whether err is an Error with the status.
func HasStatus(err error, status int) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == status
}

// HasCode reports whether err is an Error with the code, such as contract.ErrorFunctionStopped.
func HasCode(err error, code string) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == code
}

// Client sends requests to one weir. It follows no redirects.
type Client struct {
	// URL has no password, and no slash at its end.
	URL            string
	User, Password string
	// Dir is the working directory of a local instance.
	Dir string
	// UsesToken is true if Password is the token of a local instance, which a restart replaces.
	UsesToken bool

	transport *http.Transport
	// submitNeedsPassword is true once weir has refused a call for want of a key.
	submitNeedsPassword atomic.Bool
}

// New returns a client for a result of ParseURL. Without roots, it trusts the CAs of the system.
func New(u *url.URL, roots *x509.CertPool) *Client {
	c := newClient((&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String())
	c.transport.Proxy, c.transport.TLSClientConfig = http.ProxyFromEnvironment, &tls.Config{RootCAs: roots}
	return c
}

func newClient(url string) *Client {
	return &Client{URL: url, transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: 2 * MaxParallelSubmits, ExpectContinueTimeout: time.Second,
	}}
}

// errInvalidURL does not repeat the URL, which may contain a password.
var errInvalidURL = errors.New("expected a URL such as http://localhost:8080 or https://weir.example.com")

// ParseURL parses the address of weir. Without a scheme, it uses HTTP for this machine and HTTPS for others.
func ParseURL(text string) (*url.URL, error) {
	if port := strings.TrimPrefix(text, ":"); port != "" && strings.Trim(port, "0123456789") == "" {
		text = "localhost:" + port
	}
	hasScheme := strings.Contains(text, "://")
	if !hasScheme {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, errInvalidURL
	}
	if !hasScheme && IsLoopback(u) {
		u.Scheme = "http"
	}
	u.Path, u.RawPath = strings.TrimRight(u.Path, "/"), ""
	return u, nil
}

// IsLoopback reports whether a URL names this machine by a loopback address.
func IsLoopback(u *url.URL) bool {
	ip, _ := netip.ParseAddr(u.Hostname())
	return strings.EqualFold(u.Hostname(), "localhost") || ip.IsLoopback()
}

// VerifyServer checks that weir responds at the URL. It sends no password, so that a mistyped
// address does not get it.
func (c *Client) VerifyServer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL+"/system/info", nil)
	if err != nil {
		return err
	}
	response, err := c.roundTrip(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusUnauthorized && strings.Contains(response.Header.Get("WWW-Authenticate"), `realm="weir"`):
		return nil
	case response.StatusCode >= http.StatusInternalServerError:
		return fmt.Errorf("%s responds with status %d: if it is a proxy in front of weir, check that weir runs", c.URL, response.StatusCode)
	}
	return c.notWeirError(fmt.Sprintf("/system/info has status %d", response.StatusCode))
}

// Info is what an instance says about itself.
type Info struct {
	// MemoryNotice is not empty if the instance's own memory holds work back.
	MemoryNotice string
	Stack        api.StackHealth
}

// Info needs weir's password.
func (c *Client) Info(ctx context.Context) (info Info, err error) {
	err = c.get(ctx, "/system/info", &info)
	return info, err
}

func (c *Client) notWeirError(why string) error {
	return fmt.Errorf("%s is not weir's API (%s): use the address of the gateway (port 8080 by default) without the path of a function; an Ingress must publish /system/", c.URL, why)
}

// roundTrip sends a request. A redirect is an error.
func (c *Client) roundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.transport.RoundTrip(r)
	if err != nil {
		return nil, c.connectionError(r.Context(), err)
	}
	if response.StatusCode/100 != 3 {
		return response, nil
	}
	if to, err := response.Location(); err == nil {
		response.Body.Close()
		return nil, fmt.Errorf("%s redirects to %.200s, and the password is not sent there: if that is weir, use its address with --url", c.URL, to.Redacted())
	}
	return response, nil
}

func (c *Client) connectionError(ctx context.Context, err error) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, noTLS := errors.AsType[tls.RecordHeaderError](err)
	_, ofSocket := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("nothing listens at %s: check that weir or kubectl port-forward runs, and on which port", c.URL)
	case untrusted:
		return fmt.Errorf("%s: %w; check the host name, or name the certificate of your CA with --ca-file", c.URL, err)
	case noTLS || os.IsTimeout(err) && !ofSocket && ctx.Err() == nil: // of the handshake: weir itself waits for a line of HTTP
		return fmt.Errorf("%s does not respond with TLS: if the network is trusted, start the URL with http://", c.URL)
	case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		return fmt.Errorf("%s does not respond: check that weir runs and is not suspended", c.URL)
	}
	return fmt.Errorf("the connection to %s has failed: %w; check the address, and that weir runs", c.URL, err)
}

// send returns a response with status 2xx. body is sent as JSON, unless it is nil.
func (c *Client) send(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // the callers pass maps of numbers
	}
	r, err := http.NewRequestWithContext(ctx, method, c.URL+path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	r.SetBasicAuth(c.User, c.Password)
	r.Header.Set("Accept", "application/json, "+contract.LogContentType)
	response, err := c.roundTrip(r)
	if err != nil || response.StatusCode/100 == 2 {
		return response, err
	}
	defer response.Body.Close()
	return nil, c.errorOf(response)
}

// errorOf returns the error for a response whose status is not 2xx.
func (c *Client) errorOf(response *http.Response) error {
	if response.StatusCode == http.StatusUnauthorized && response.Header.Get(contract.HeaderError) != contract.ErrorNoKey {
		return c.rejectedPasswordError()
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorText))
	if !strings.HasPrefix(response.Header.Get("Content-Type"), "text/plain") || len(text) == 0 {
		text := fmt.Sprintf("%s responds with status %d, which does not come from weir: check the proxy in front of it", c.URL, response.StatusCode)
		if response.StatusCode == http.StatusRequestEntityTooLarge { // it means the same from anybody
			return &Error{Status: response.StatusCode, Text: text}
		}
		return errors.New(text)
	}
	e := &Error{Status: response.StatusCode, Text: strings.TrimSpace(string(text))}
	e.Code = response.Header.Get(contract.HeaderError)
	return e
}

func (c *Client) rejectedPasswordError() error {
	if strings.HasPrefix(c.Password, function.KeyPrefix) {
		return &Error{Status: http.StatusUnauthorized, Text: fmt.Sprintf("%s has rejected the key: add its hash to the annotation %s of your functions", c.URL, function.OwnerKeysAnnotation)}
	}
	return &Error{Status: http.StatusUnauthorized, Text: fmt.Sprintf("%s has rejected the password of the user %q: %s", c.URL, c.User, PasswordAdvice)}
}

// PasswordAdvice says where to find the password of a weir.
const PasswordAdvice = "its password is that of WEIR_BASIC_AUTH_PASSWORD, that in the chart's Secret (see helm get notes), or that in the file that its log names"

// do sends a request, and decodes the JSON of the response into result, unless that is nil.
func (c *Client) do(ctx context.Context, method, path string, body, result any) (responseHeader http.Header, _ error) {
	return c.doWithin(ctx, requestTimeout, method, path, body, result)
}

func (c *Client) doWithin(ctx context.Context, timeout time.Duration, method, path string, body, result any) (responseHeader http.Header, _ error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := c.send(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return nil, c.connectionError(ctx, err)
	}
	if result != nil && json.Unmarshal(text, result) != nil {
		return nil, c.notWeirError("the response is not the expected JSON")
	}
	return response.Header, nil
}

func (c *Client) get(ctx context.Context, path string, result any) error {
	_, err := c.do(ctx, http.MethodGet, path, nil, result)
	return err
}
