package local

import (
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/contract"
)

// report is what a line on fwatchdog's stderr says about the start of the handler.
type report struct {
	// given is the handler's PORT, and port the one that gets the requests. They are 0 in other lines.
	given, port int
	// waited is the time for which the handler has not listened where it should.
	waited time.Duration
	// elsewhere has the URLs at which it listens instead of upstream_url.
	elsewhere string
	// unusable has the addresses at which it listens, but serves no application.
	unusable string
	// inUse is true if a program complains that an address is in use.
	inUse bool
	// wanted is the port that the complaint names, or 0.
	wanted int
	// stderr is the line of the handler, without fwatchdog's prefix.
	stderr string
}

// lineStart matches what fwatchdog writes before a message, as text or as JSON.
var lineStart = regexp.MustCompile(`^(\d{4}/\d\d/\d\d \d\d:\d\d:\d\d |\{"time":"[^"]*","level":"INFO","msg":")`)

// namedPort matches the port in the errors of Node and Go (:3000), Ruby (port 3000) and Python ('::', 3000).
var namedPort = regexp.MustCompile(`(?::|port |', )(\d{4,5})\b`)

// parseReport returns the zero value for a line that says nothing about the start.
func parseReport(line string) (r report) {
	r.inUse = strings.Contains(line, "ddress already in use") || strings.Contains(line, "EADDRINUSE")
	if r.inUse {
		if found := namedPort.FindStringSubmatch(line); found != nil {
			if port, err := strconv.ParseUint(found[1], 10, 16); err == nil {
				r.wanted = int(port)
			}
		}
	}
	start := lineStart.FindString(line)
	if start == "" {
		return r
	}
	message := strings.TrimSuffix(line[len(start):], `"}`)
	if text, ok := strings.CutPrefix(message, "stderr: "); ok {
		r.stderr = text
	} else if text, ok := strings.CutPrefix(message, contract.LogGivenPort); ok {
		text, _, _ = strings.Cut(text, ",")
		port, _ := strconv.ParseUint(text, 10, 16)
		r.given = int(port)
	} else if text, ok := strings.CutPrefix(message, contract.LogForwarding); ok {
		text, _, _ = strings.Cut(text, ";")
		address, _ := netip.ParseAddrPort(text)
		r.port = int(address.Port())
	} else if text, ok := strings.CutPrefix(message, contract.LogNotReady); ok {
		waited, reason, _ := strings.Cut(text, ": ")
		r.waited, _ = time.ParseDuration(waited)
		_, r.elsewhere, _ = strings.Cut(reason, contract.LogListensElsewhere)
		_, r.unusable, _ = strings.Cut(reason, contract.LogListensOnly)
		r.unusable, _, _ = strings.Cut(r.unusable, ";")
	}
	return r
}
