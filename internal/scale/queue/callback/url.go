package callback

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// maxURLLength is a length that most servers accept.
const maxURLLength = 2048

// Paths for callbacks to weir's own functions, as in the gateway.
const (
	syncPathPrefix  = "/function/"
	asyncPathPrefix = "/async-function/"
)

// Receiver is the destination of a callback: a URL, or the function Ref if Own is true.
type Receiver struct {
	// Key identifies the receiver: HOST:PORT, or the name of the function.
	Key string
	Own bool
	Ref function.Ref
	// Path is the raw path and query for that function.
	Path string
	// Invalid says why a stored URL cannot be used. Then no other field is set.
	Invalid error

	url *url.URL
	// async is true if the path asks for an asynchronous call. Only then an X-Callback-Url is used.
	async bool
}

// ReceiverOf returns the destination of a stored URL.
func (c *Client) ReceiverOf(text string) *Receiver {
	r, err := c.parseReceiver(text)
	if err != nil {
		return &Receiver{Invalid: err}
	}
	return r
}

// parseReceiver returns the destination of a callback URL. The error does not repeat the text.
func (c *Client) parseReceiver(text string) (*Receiver, error) {
	u, err := parseURL(text)
	if err != nil {
		return nil, err
	}
	r := &Receiver{url: u, Key: net.JoinHostPort(canonicalHost(u.Hostname()), portOf(u))}
	if c.own[canonicalHost(u.Hostname())] || c.own[r.Key] {
		return r, r.parseFunctionPath(c.functions, c.cfg.Namespace)
	}
	return r, nil
}

// CheckURL validates a callback URL of a new call, including addresses in it. Names are resolved when
// the callback is sent.
func (c *Client) CheckURL(text string, caller function.Caller) error {
	r, err := c.parseReceiver(text)
	if err != nil {
		return err
	}
	host := canonicalHost(r.url.Hostname())
	if r.Own || c.guard.allowsHost(host) {
		return nil
	}
	if host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return refusedError(host, "is loopback")
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		return c.guard.check(addr, caller.IsStranger())
	}
	return nil
}

// Allows reports whether Config.Allow has the host of a URL, which may have a port, by its name or as an address.
func (c *Client) Allows(host string) bool {
	host = canonicalHost((&url.URL{Host: host}).Hostname())
	if addr, err := netip.ParseAddr(host); err == nil {
		return c.guard.allows(addr)
	}
	return c.guard.allowsHost(host)
}

// Host returns the host of the URL, with its port if it has one.
func (r *Receiver) Host() string { return r.url.Host }

func parseURL(text string) (*url.URL, error) {
	if len(text) > maxURLLength {
		return nil, fmt.Errorf("the URL is %d bytes long, expected at most %d", len(text), maxURLLength)
	}
	for i := range len(text) {
		if text[i] <= ' ' || text[i] >= 0x7f {
			return nil, errors.New("the URL has a space, a control character or a non-ASCII character; percent-encode it")
		}
	}
	u, err := url.Parse(text)
	if err != nil {
		return nil, errors.New("the URL is not valid") // err has a part of it, maybe the password
	}
	switch {
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("expected a URL that begins with http:// or https://")
	case u.User != nil:
		return nil, errors.New("the URL has a user or password, which the state of the call would show; put a key into the query or into the function's Authorization header")
	case u.Hostname() == "":
		return nil, errors.New("the URL has no host")
	}
	if port := u.Port(); port != "" {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return nil, fmt.Errorf("the URL's port is %s, expected 1 to 65535", port)
		}
	}
	if err := checkHost(canonicalHost(u.Hostname())); err != nil {
		return nil, err
	}
	return u, nil
}

// WithoutSecrets returns a callback URL without user, query and fragment, which may contain keys.
func WithoutSecrets(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path, RawPath: u.RawPath}).String()
}

// canonicalHost returns a host in lower case without the final dot, or an address in its canonical
// form.
func canonicalHost(host string) string {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Unmap().String()
	}
	return host
}

// checkHost accepts addresses, and names that no resolver interprets as an address, such as 127.1,
// 0x7f.1 or 2130706433.
func checkHost(host string) error {
	if addr, err := netip.ParseAddr(host); err == nil {
		if addr.Zone() != "" {
			return errors.New("the URL's address has a zone, which is only valid on one host")
		}
		return nil
	}
	if len(host) > 253 {
		return errors.New("the URL's host is too long")
	}
	labels := strings.Split(host, ".")
	for _, label := range labels {
		if label == "" || len(label) > 63 || strings.Trim(strings.ToLower(label), "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return fmt.Errorf("the URL's host %q is not a valid name; non-ASCII names need their xn-- form", host)
		}
	}
	if last := strings.ToLower(labels[len(labels)-1]); strings.Trim(last, "0123456789") == "" || strings.HasPrefix(last, "0x") {
		return fmt.Errorf("the URL's host %q is not a valid address; expected the form 192.0.2.1", host)
	}
	return nil
}

func portOf(u *url.URL) string {
	switch {
	case u.Port() != "":
		return strings.TrimLeft(u.Port(), "0")
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}

// parseFunctionPath parses the path of a callback to weir itself.
func (r *Receiver) parseFunctionPath(functions *fleet.Fleet, namespace string) error {
	target := r.url.RequestURI()
	rest, ok := strings.CutPrefix(target, asyncPathPrefix)
	r.async = ok
	if !ok {
		rest, ok = strings.CutPrefix(target, syncPathPrefix)
	}
	if !ok {
		return fmt.Errorf("the URL is weir's own; expected the path %sNAME or %sNAME", syncPathPrefix, asyncPathPrefix)
	}
	end := strings.IndexAny(rest, "/?")
	if end < 0 {
		end = len(rest)
	}
	name, path := rest[:end], rest[end:]
	if !strings.HasPrefix(path, "/") {
		path = "/" + path
	}
	ref, err := function.ParseRef(name, namespace)
	if err != nil {
		return err
	}
	if e := functions.Find(ref, namespace); e != nil {
		ref = e.Function().Ref
	}
	r.Own, r.Ref, r.Path, r.Key = true, ref, path, ref.String()
	return nil
}

// parseOwnHosts parses hosts with an optional port.
func parseOwnHosts(texts []string) (map[string]bool, error) {
	own := map[string]bool{}
	for _, text := range texts {
		host, port := text, ""
		if h, p, err := net.SplitHostPort(text); err == nil {
			host, port = h, p
		}
		host = canonicalHost(strings.Trim(host, "[]"))
		if err := checkHost(host); err != nil {
			return nil, fmt.Errorf("weir's own host %q: expected HOST or HOST:PORT", text)
		}
		if port == "" {
			own[host] = true
			continue
		}
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return nil, fmt.Errorf("weir's own host %q: expected HOST or HOST:PORT, the port from 1 to 65535", text)
		}
		own[net.JoinHostPort(host, port)] = true
	}
	return own, nil
}
