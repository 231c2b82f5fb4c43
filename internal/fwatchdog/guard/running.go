package guard

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
)

// After an OOM kill or a crash, the log names the requests that were running. Most of them have already failed when
// fwatchdog learns of the crash, so recent failures count too.

const (
	// failureRetention is how long a request that has failed still counts as running.
	failureRetention = time.Second
	// maxFailures limits the list if a handler fails all the time.
	maxFailures        = 1000
	maxRoutesInMessage = 5
	// maxCallsInMessage is how many single requests a message names.
	maxCallsInMessage = 20
)

// requestSummary is what the log says about a request.
type requestSummary struct {
	route      *route
	length     float64
	call       string // its method, path and ID
	start, end time.Time
}

func summarizeRequest(t *Ticket, end time.Time) requestSummary {
	length := t.Length
	if t.Body != nil {
		length = max(length, t.Body.read.Load())
	}
	return requestSummary{t.route, float64(length), describeCall(t.Request), t.start, end}
}

// describeCall returns a text that is safe to log, and does not refer to the memory of r.
func describeCall(r Request) string {
	path := mask.Secrets((&url.URL{Path: r.Path}).EscapedPath())
	id := "none"
	if len(r.CallID) > 0 && contract.ValidCallID(r.CallID[0]) {
		id = mask.Secrets(r.CallID[0])
	}
	return fmt.Sprintf("%.20s %.100s call_id=%s", r.Method, path, id)
}

// recentFailures are the last requests that have failed, the oldest first.
type recentFailures []requestSummary

func (f *recentFailures) add(t *Ticket, now time.Time) {
	*f = append(*f, summarizeRequest(t, now))
	for len(*f) > maxFailures || now.Sub((*f)[0].end) > failureRetention {
		*f = (*f)[1:]
	}
}

// DescribeRunningRoutes returns how many requests run or have just failed, and their routes and bodies in words.
func (g *Gate) DescribeRunningRoutes(now time.Time) (n int, text string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.requestSummaries(now)
	return len(all), describeRequests(all)
}

// DescribeRunningCalls is like DescribeRunningRoutes, but lists each request with its method, path, call ID and age. The
// running requests come first, and then the failed ones, beginning with the latest.
func (g *Gate) DescribeRunningCalls(now time.Time) (n int, text string) {
	g.mu.Lock()
	all := g.requestSummaries(now)
	g.mu.Unlock()
	slices.SortStableFunc(all, func(a, b requestSummary) int { return b.end.Compare(a.end) })
	var parts []string
	for _, b := range all[:min(len(all), maxCallsInMessage)] {
		parts = append(parts, fmt.Sprintf("%s for %s", b.call, b.end.Sub(b.start).Round(time.Millisecond)))
	}
	if len(all) > maxCallsInMessage {
		parts = append(parts, "and others")
	}
	return len(all), strings.Join(parts, ", ")
}

// requestSummaries returns the requests that run or have just failed. The caller holds mu.
func (g *Gate) requestSummaries(now time.Time) []requestSummary {
	all := slices.DeleteFunc(slices.Clone(g.failures), func(b requestSummary) bool { return now.Sub(b.end) > failureRetention })
	for _, l := range [...]*ticketList{&g.running, &g.streams} {
		for t := l.first; t != nil; t = t.next {
			all = append(all, summarizeRequest(t, now))
		}
	}
	return all
}

// describeRequests groups requests by their routes, and begins with the longest bodies.
func describeRequests(all []requestSummary) string {
	slices.SortStableFunc(all, func(a, b requestSummary) int { return cmp.Compare(b.length, a.length) })
	var routes []*route
	lengths := map[*route][]float64{}
	for _, b := range all {
		if lengths[b.route] == nil {
			routes = append(routes, b.route)
		}
		lengths[b.route] = append(lengths[b.route], b.length)
	}
	var parts []string
	for _, r := range routes[:min(len(routes), maxRoutesInMessage)] {
		l := lengths[r]
		part := fmt.Sprintf("%d of %s %s", len(l), r.method, r.name)
		if shortest, longest := formatSize(max(0, l[len(l)-1])), formatSize(l[0]); l[0] > 0 && shortest == longest {
			part += " with " + longest
		} else if l[0] > 0 {
			part += " with " + shortest + " to " + longest
		}
		parts = append(parts, part)
	}
	if len(routes) > maxRoutesInMessage {
		parts = append(parts, "and others")
	}
	return strings.Join(parts, ", ")
}
