package waitlist

import (
	"errors"
	"hash/maphash"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/spelling"
)

// Key is a value of fair_queue: Off, Address, or the canonical name of the header that identifies a client.
type Key string

const (
	Off     Key = ""
	Address Key = "address"
)

// Client identifies the sender of requests. It is a hash with a random seed, so it has a fixed size and reveals no secret.
type Client uint64

const (
	// NoClient's requests take no turns.
	NoClient Client = iota
	// Anonymous is the client of all requests that lack the header.
	Anonymous
)

// maxKeyLength is more than the name of any common header needs.
const maxKeyLength = 100

var (
	errNoKey          = errors.New("address, or the name of a header such as Authorization; without a value, clients take no turns")
	errUnstableHeader = errors.New("address, or a header that identifies a client; this header describes a request or its connection")

	// unstableHeaders change with each request, or on the way from the gateway to the pod.
	unstableHeaders = []string{
		"Host", "Connection", "Keep-Alive", "Upgrade", "Te", "Trailer", "Transfer-Encoding", "Content-Length", "Expect", "Date",
		"Proxy-Authorization", "Traceparent", contract.HeaderCallID, contract.HeaderStartTime, contract.HeaderPeer,
	}

	seed = maphash.MakeSeed()
)

// ParseKey reads fair_queue. With an error, which says what was expected, the Key is Off.
func ParseKey(text string) (Key, error) {
	text = strings.TrimSpace(text)
	_, isBool := spelling.ParseBool(text)
	name := http.CanonicalHeaderKey(text)
	switch {
	case text == "":
		return Off, nil
	case strings.EqualFold(text, string(Address)):
		return Address, nil
	case isBool, name == "None", len(text) > maxKeyLength, strings.ContainsFunc(text, isInvalidInName):
		return Off, errNoKey
	case slices.Contains(unstableHeaders, name):
		return Off, errUnstableHeader
	}
	return Key(name), nil
}

func isInvalidInName(c rune) bool {
	return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '.')
}

// ClientOf returns the sender of r. viaGateway says that r comes from weir, which has appended the address of its own
// caller to X-Forwarded-For. A request thus has the same client in the gateway and in the pod.
//
// Of X-Forwarded-For, only the entry of the nearest proxy counts, because a client can write all earlier entries.
func (k Key) ClientOf(r *http.Request, viaGateway bool) Client {
	switch {
	case k == Off:
		return NoClient
	case k.IsAddress():
		return clientNamed(k.address(r, viaGateway))
	}
	return clientNamed(r.Header.Get(string(k)))
}

// IsAddress reports whether k identifies clients by their address.
func (k Key) IsAddress() bool { return k == Address || k == contract.HeaderForwardedFor }

// ForwardedClient returns whom the first entry of X-Forwarded-For names. Anybody can write that, so it must decide no turn.
func ForwardedClient(r *http.Request) Client {
	first, _, _ := strings.Cut(r.Header.Get(contract.HeaderForwardedFor), ",")
	return clientNamed(withoutPort(strings.TrimSpace(first)))
}

func clientNamed(name string) Client {
	if name == "" {
		return Anonymous
	}
	return max(Anonymous+1, Client(maphash.String(seed, name)))
}

func (k Key) address(r *http.Request, viaGateway bool) string {
	caller, proxied := r.RemoteAddr, strings.Join(r.Header[contract.HeaderForwardedFor], ",")
	if viaGateway {
		proxied, caller = cutLast(proxied)
	}
	if _, last := cutLast(proxied); k != Address && last != "" {
		caller = last
	}
	return withoutPort(caller)
}

func withoutPort(caller string) string {
	if !strings.Contains(caller, ":") {
		return caller
	}
	if host, _, err := net.SplitHostPort(caller); err == nil { // some proxies add the port
		return host
	}
	return caller
}

// cutLast splits a comma-separated list before its last item.
func cutLast(list string) (rest, last string) {
	i := strings.LastIndexByte(list, ',')
	return list[:max(0, i)], strings.TrimSpace(list[i+1:])
}
