package gateway

import (
	"cmp"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// startingReloadSeconds is the number of seconds until the page reloads. The page stays visible while the next request waits.
const startingReloadSeconds = 1

const startingStyle = `:root{color-scheme:light dark}` +
	`body{margin:0;min-height:90vh;display:grid;place-items:center;font:1.1rem/1.5 system-ui,sans-serif}` +
	`main{max-width:32rem;padding:1.5rem;overflow-wrap:anywhere}` +
	`h1{font-size:1.6rem;line-height:1.25}small{opacity:.75}`

// reloadScript takes the place of a page's refresh, which remains for browsers that do not run it.
//
//go:embed startingpage.js
var reloadScript string

// reloadElement returns the element that runs reloadScript.
func (inv *invocation) reloadElement(seconds int) string {
	path, _, _ := strings.Cut(inv.request.Path, "?")
	return fmt.Sprintf(`<script data-seconds="%d" data-path="%s">%s</script>`, seconds, template.HTMLEscapeString(path), reloadScript)
}

// startingPage has an empty icon, so that browsers do not request /favicon.ico.
var startingPage = template.Must(template.New("").Parse(`<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="refresh" content="{{.Reload}}">
<link rel="icon" href="data:,">
<title>{{.Title}}</title>
<style>` + startingStyle + `</style>
<main>
<h1>{{.Title}}</h1>
<p>{{.Why}}</p>
{{if .Failed}}<p><small>If it is yours, weir status or the dashboard shows the cause.</small></p>
{{end}}<p><small>This page reloads itself, and shows the application as soon as it runs.</small></p>
</main>
`))

var startingPageCSP = "default-src 'none'; style-src " + cspHashSource(startingStyle) + "; script-src " + cspHashSource(reloadScript) +
	"; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'"

// cspHashSource returns what allows an inline style or script in a Content-Security-Policy.
func cspHashSource(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

// isNavigation reports whether a browser wants to show the response to r as a page.
func isNavigation(r *http.Request) bool {
	h := r.Header
	if r.Method != http.MethodGet || r.ContentLength != 0 || h["Upgrade"] != nil || !acceptsHTML(h["Accept"]) {
		return false
	}
	switch h.Get("Sec-Fetch-Dest") {
	case "", "document", "iframe", "frame":
	case "empty": // a service worker may pass a navigation on
		return h.Get("Sec-Fetch-Mode") == "navigate"
	default:
		return false
	}
	if mode := h.Get("Sec-Fetch-Mode"); mode != "" {
		return mode == "navigate"
	}
	// Browsers send the headers above only with HTTPS and to localhost. Without them, a request of a script
	// names its page, but does not ask for HTTPS as navigations do.
	fromScript := h["Upgrade-Insecure-Requests"] == nil && (h["Referer"] != nil || h[headerOrigin] != nil) ||
		strings.EqualFold(h.Get("X-Requested-With"), "XMLHttpRequest")
	return !fromScript && !strings.HasPrefix(h.Get("User-Agent"), "Java/") // Java accepts text/html by default
}

// acceptsHTML reports whether the values of Accept name text/html, with a weight above 0.
func acceptsHTML(values []string) bool {
	for _, list := range values {
		for item := range strings.SplitSeq(list, ",") {
			name, parameters, _ := strings.Cut(item, ";")
			if strings.EqualFold(strings.TrimSpace(name), "text/html") {
				_, weight, found := strings.Cut(parameters, "q=")
				return !found || strings.Trim(weight, "0. ") != ""
			}
		}
	}
	return false
}

// waitingPage has the values of startingPage. Reload is in seconds.
type waitingPage struct {
	Title, Why string
	Failed     bool
	Reload     int
}

// writeStartingPage responds with a page that says what the start waits for, and reloads itself. It is for
// visitors, so it has none of the provider's codes and remedies.
func (inv *invocation) writeStartingPage() {
	start, name := inv.dispatcher.StartStatus(), inv.dispatcher.Ref().Name
	page := waitingPage{Title: name + " is starting", Why: explainStart(start), Failed: start.Failure != "", Reload: startingReloadSeconds}
	code := errorCodeStarting
	if page.Failed {
		code = string(dispatch.ReasonNotStarted)
		page.Title = name + " cannot start"
		page.Reload = retryAfterStartSeconds
	}
	inv.status, inv.standIn = http.StatusServiceUnavailable, true
	h := inv.w.Header()
	inv.setResponseHeaders(h)
	h.Set(contract.HeaderError, code)
	inv.writePage(page)
}

// writePage responds with the function's own page if it has one, and otherwise with weir's.
func (inv *invocation) writePage(page waitingPage) {
	if html := inv.entry.Function().Spec.Page; html != "" {
		inv.writeOwnPage(html, page.Reload)
		return
	}
	h := inv.w.Header()
	setPageHeaders(h, page.Reload)
	h.Set("Content-Security-Policy", startingPageCSP)
	inv.w.WriteHeader(http.StatusServiceUnavailable)
	_ = startingPage.Execute(inv.w, page) // both fail only if the client disconnected
	_, _ = io.WriteString(inv.w, inv.reloadElement(page.Reload))
}

func setPageHeaders(h http.Header, reloadSeconds int) {
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	h.Set("Retry-After", strconv.Itoa(reloadSeconds))
}

// startExplanations has plain words for parts of the providers' reasons. The first match applies.
var startExplanations = []struct{ part, text string }{
	{"BackOff (no process", "Its program cannot be run."},
	{"missing or not executable", "Its program cannot be run."},
	{"Image", "Its image cannot be pulled."},
	{"BackOff", "It keeps crashing."},
	{"RunContainerError", "It keeps crashing."},
	{"ConfigError", "A part of its configuration is missing or invalid."},
	{"Unschedulable", "It is waiting for a node with enough room."},
	{"SchedulingGated", "It is waiting for a node."},
	{"FailedCreate", "The cluster cannot create it at the moment."},
	{"FailedMount", "It is waiting for a volume."},
	{"FailedAttachVolume", "It is waiting for a volume."},
	{"ContainerCreating", "The cluster is pulling its image and creating its container."},
	{"WaitingForRoom", "It is waiting for its turn."},
	{"PodInitializing", "It is being prepared, and is not ready yet."},
}

// explainStart says in a sentence why a start takes long.
func explainStart(s dispatch.StartStatus) string {
	switch {
	case s.Dependency != function.Ref{} && s.Failure != "":
		return "It needs " + s.Dependency.String() + ", which cannot start."
	case s.Dependency != function.Ref{}:
		return "It is waiting for its dependency " + s.Dependency.String() + "."
	case s.NotWoken != "":
		return "The request to start it has failed, and is being repeated: " + s.NotWoken + "."
	}
	for _, e := range startExplanations {
		if strings.Contains(cmp.Or(s.Failure, s.Reason), e.part) {
			return e.text
		}
	}
	switch {
	case s.Failure != "":
		return "Its last start has failed."
	case s.HasPod:
		return "It has been started, but is not ready yet."
	}
	return "It was stopped while nobody used it, and is not ready yet."
}
