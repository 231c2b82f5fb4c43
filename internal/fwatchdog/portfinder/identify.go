package portfinder

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/proxy"
)

const (
	// maxPortIdentifyBytes is how much of a response identify reads.
	maxPortIdentifyBytes = 2 << 10
	// identifyBodyTimeout limits the wait for the rest of a response that has begun.
	identifyBodyTimeout = 50 * time.Millisecond
	// FrontProxyPort is where images have a proxy before their application, often with a password.
	FrontProxyPort = 80
	// redisPort is the default of Redis, which logs an attack when it reads the word "Host:".
	redisPort = 6379
)

// programs are known by their response for /metrics, and would otherwise pass for the application.
// If an application may respond the same, the response for /stats must contain stats too.
var programs = []struct {
	kind     portKind
	response *regexp.Regexp
	stats    string
}{
	{portNotHTTP, regexp.MustCompile(`(?s)^HTTP/1\.. 400 .*(HTTPS (port|server)|SSL-enabled server port|requires TLS)`), ""}, // HTTPS of Apache, nginx, Tomcat and Go
	{portSupervisor, regexp.MustCompile(`\nServer: Medusa/`), ""},                                                            // supervisord
	{portSupervisor, regexp.MustCompile(`\r\n\r\nUnsupported action$`), `{"started_at":`},                                    // puma --control-url, where a GET stops the server
	{portDebugger, regexp.MustCompile(`WebSockets request was expected`), ""},                                                // node --inspect
}

var (
	// defaultPorts are those of web frameworks.
	defaultPorts = []uint16{80, 3000, 4000, 4567, 5000, 8000, 8080, 8888, 9292}
	// toolPorts are the defaults of debuggers, metrics exporters and sockets for live reloads. They are left alone for
	// uncertainPortDelay, because some debuggers accept only one connection.
	toolPorts = []uint16{2112, 2345, 5005, 5678, 6060, 9090, 9100, 9229, 9404, 9464, 24678, 35729}

	// http2Pattern matches the SETTINGS frame that an HTTP/2 server sends first.
	http2Pattern = regexp.MustCompile(`(?s)^\x00..\x04\x00{5}`)
	// metricsPattern matches the formats of Prometheus, and metricsLinkPattern the home page of an exporter.
	metricsPattern     = regexp.MustCompile(`version=0\.0\.4|application/openmetrics-text|\n# (HELP|TYPE) `)
	metricsLinkPattern = regexp.MustCompile(`(?i)(href=["']?|\nlocation: *)[./]*metrics\b`)
	// redirectPattern matches a redirect of the request for contract.ReadyPath that keeps or drops the path, as one to
	// HTTPS does, and captures its origin. A redirect to a login page has another path, or a query.
	redirectPattern = regexp.MustCompile(`(?i)\nlocation: *(https?://[^/?\s]+)(/|` + contract.ReadyPath + `)?\r\n`)
)

// ServesApplication reports whether the listener at address speaks HTTP, and does not seem to be a debugger or for metrics.
func ServesApplication(ctx context.Context, address netip.AddrPort) bool {
	return !slices.Contains(toolPorts, address.Port()) && identify(ctx, ConnectAddress(address), new(proxy.DialCounter)) <= portHTTP2
}

// identify finds out what a port of the handler serves. It asks for /metrics, for which most
// applications do no work, and for / only if it gets metrics.
func identify(ctx context.Context, address netip.AddrPort, dials *proxy.DialCounter) portKind {
	get := func(path string) []byte { return fetchResponsePrefix(ctx, address, path, dials) }
	if address.Port() == FrontProxyPort {
		if kind, ok := identifyRedirectOrLoop(get(contract.ReadyPath)); ok {
			return kind
		}
	}
	response := get("/metrics")
	if http2Pattern.Match(response) {
		return portHTTP2
	}
	if !bytes.HasPrefix(response, []byte("HTTP/1.")) {
		return portNotHTTP
	}
	for _, program := range programs {
		if !program.response.Match(response) {
			continue
		}
		if program.stats == "" || bytes.Contains(get("/stats"), []byte(program.stats)) {
			return program.kind
		}
	}
	if metricsPattern.Match(response) {
		root := get("/")
		if metricsPattern.Match(root) {
			return portMetrics
		}
		if _, status, _ := bytes.Cut(root, []byte(" ")); len(status) == 0 || status[0] > '3' || metricsLinkPattern.Match(root) {
			return portMaybeMetrics
		}
	}
	if slices.Contains(toolPorts, address.Port()) {
		return portDebugTool
	}
	return portHTTP
}

// identifyRedirectOrLoop recognizes a port that only leads elsewhere by its response for contract.ReadyPath, which fwatchdog
// answers even before it has chosen a port.
func identifyRedirectOrLoop(response []byte) (kind portKind, ok bool) {
	if bytes.Contains(bytes.ToLower(response), []byte(strings.ToLower(contract.HeaderMaxInflight))) {
		return portProxyLoop, true
	}
	to := redirectPattern.FindSubmatch(response)
	return portRedirect, to != nil && string(to[1]) != "http://localhost"
}

// fetchResponsePrefix returns the first bytes that a server sends for a GET request. It waits for them
// until ctx is done, because a server may listen long before it has loaded its application.
func fetchResponsePrefix(ctx context.Context, address netip.AddrPort, path string, dials *proxy.DialCounter) []byte {
	dials.Begun.Add(1)
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
	dials.Ended.Add(1)
	if err != nil {
		return nil
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	host := "Host: localhost"
	if address.Port() == redisPort {
		host = "Host:localhost" // valid too, but handwritten servers may expect the space
	}
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\n%s\r\nUser-Agent: fwatchdog-port-check\r\nConnection: close\r\n\r\n", path, host)
	response := make([]byte, maxPortIdentifyBytes)
	first, _ := c.Read(response)
	_ = c.SetReadDeadline(time.Now().Add(identifyBodyTimeout))
	rest, _ := io.ReadFull(c, response[first:])
	return response[:first+rest]
}
