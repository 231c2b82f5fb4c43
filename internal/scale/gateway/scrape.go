package gateway

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// Prometheus scrapes every endpoint of a Service, and weir is one of the endpoints. If weir forwarded these scrapes,
// each instance would add a copy of a pod's series.

// scrapeDetectBytes is enough for the head of a scrape with a long token.
const scrapeDetectBytes = 8 << 10

// isEndpointScrape reports whether r is a scrape that names weir's own address, and not that of the Service.
// The Host alone does not tell: a proxy that reads endpoints may put it into the requests of clients.
func (h *serviceHandler) isEndpointScrape(r *http.Request) bool {
	host, ownPort := strings.CutSuffix(r.Host, h.hostSuffix)
	if !ownPort || r.Method != http.MethodGet {
		return false
	}
	accept := r.Header.Get("Accept")
	if r.Header[contract.HeaderScrapeTimeout] == nil && !strings.HasPrefix(r.UserAgent(), "Prometheus/") &&
		!strings.Contains(accept, "openmetrics-text") && !strings.Contains(accept, "version=0.0.4") {
		return false
	}
	ip := net.ParseIP(strings.Trim(host, "[]"))
	own, _ := net.InterfaceAddrs() // after an error, the scrape is forwarded
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}

// beginsEndpointScrape is isEndpointScrape for the first bytes of a connection.
func (h *serviceHandler) beginsEndpointScrape(head []byte) (yes, known bool) {
	if isHTTP, known := beginsHTTPRequest(head); !isHTTP {
		return false, known
	}
	if !bytes.Contains(head, []byte("\n\r\n")) {
		return false, len(head) == scrapeDetectBytes
	}
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(head)))
	return err == nil && h.isEndpointScrape(r), true
}

// respondToEndpointScrape responds without samples. It closes the connection, which may be to a port that is not HTTP.
func respondToEndpointScrape(w http.ResponseWriter) {
	w.Header().Set("Connection", "close")
	w.Header().Set("Content-Type", healthCheckContentType)
	w.Header().Set(contract.HeaderHealthCheck, "endpoint")
	_, _ = io.WriteString(w, "# This endpoint of the Service is weir. The function's pods have its metrics.\n")
}
