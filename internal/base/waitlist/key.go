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

// FairQueueKey is a value of fair_queue: FairQueueOff, FairQueueByAddress, or the canonical name of the header that
// identifies a client.
type FairQueueKey string

const (
	FairQueueOff       FairQueueKey = ""
	FairQueueByAddress FairQueueKey = "address"
)

// ClientID identifies the sender of requests. It is a hash with a random seed, so it has a fixed size and reveals no secret.
type ClientID uint64

const (
	// NoClient's requests take no turns.
	NoClient ClientID = iota
	// AnonymousClient is the client of all requests that lack the header.
	AnonymousClient
)

// maxKeyLength is more than the name of any common header needs.
const maxKeyLength = 100

var (
	errInvalidKey     = errors.New("address, or the name of a header such as Authorization; without a value, clients take no turns")
	errUnstableHeader = errors.New("address, or a header that identifies a client; this header describes a request or its connection")

	// unstableHeaders change with each request, or on the way from the gateway to the pod.
	unstableHeaders = []string{
		"Host", "Connection", "Keep-Alive", "Upgrade", "Te", "Trailer", "Transfer-Encoding", "Content-Length", "Expect", "Date",
		"Proxy-Authorization", "Traceparent", contract.HeaderCallID, contract.HeaderStartTime, contract.HeaderPeerAddress,
	}

	clientHashSeed = maphash.MakeSeed()
)

// ParseFairQueueKey parses fair_queue. For an invalid value, it returns FairQueueOff and an error that says what was
// expected.
func ParseFairQueueKey(text string) (FairQueueKey, error) {
	text = strings.TrimSpace(text)
	_, isBool := spelling.ParseBool(text)
	name := http.CanonicalHeaderKey(text)
	switch {
	case text == "":
		return FairQueueOff, nil
	case strings.EqualFold(text, string(FairQueueByAddress)):
		return FairQueueByAddress, nil
	case isBool, name == "None", len(text) > maxKeyLength, strings.ContainsFunc(text, isInvalidInName):
		return FairQueueOff, errInvalidKey
	case slices.Contains(unstableHeaders, name):
		return FairQueueOff, errUnstableHeader
	}
	return FairQueueKey(name), nil
}

func isInvalidInName(c rune) bool {
	return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '.')
}

// ClientOf returns the sender of r. viaGateway says that r comes from weir, which has appended the address of its own
// caller to X-Forwarded-For, or put it into contract.HeaderLocalProxy. A request thus has the same client in the gateway and in the pod.
//
// Of X-Forwarded-For, only the entry of the nearest proxy counts, because a client can write all earlier entries.
func (k FairQueueKey) ClientOf(r *http.Request, viaGateway bool) ClientID {
	switch {
	case k == FairQueueOff:
		return NoClient
	case k.IsAddress():
		return hashClientName(k.clientAddress(r, viaGateway))
	}
	return hashClientName(r.Header.Get(string(k)))
}

// IsAddress reports whether k identifies clients by their address.
func (k FairQueueKey) IsAddress() bool {
	return k == FairQueueByAddress || k == contract.HeaderForwardedFor
}

// ForwardedClient returns whom the first entry of X-Forwarded-For names. Anybody can write that, so it must decide no turn.
func ForwardedClient(r *http.Request) ClientID {
	first, _, _ := strings.Cut(r.Header.Get(contract.HeaderForwardedFor), ",")
	return hashClientName(withoutPort(strings.TrimSpace(first)))
}

func hashClientName(name string) ClientID {
	if name == "" {
		return AnonymousClient
	}
	return max(AnonymousClient+1, ClientID(maphash.String(clientHashSeed, name)))
}

func (k FairQueueKey) clientAddress(r *http.Request, viaGateway bool) string {
	caller, proxied := r.RemoteAddr, strings.Join(r.Header[contract.HeaderForwardedFor], ",")
	if viaGateway {
		caller = r.Header.Get(contract.HeaderLocalProxy)
	}
	if viaGateway && caller == "" {
		proxied, caller = cutLast(proxied)
	}
	if _, last := cutLast(proxied); k != FairQueueByAddress && last != "" {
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
