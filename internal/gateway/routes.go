package gateway

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/fleet"
	"github.com/weir-run/weir/internal/function"
)

// api is the gateway's HTTP handler.
type api struct {
	g    *Gateway
	auth authenticator
	// own are the names of weir itself, without a namespace if they have none.
	own      map[function.Ref]bool
	feed     statusFeed
	logSlots streamSlots
	// waiting counts the requests that wait until the fleet is synced.
	waiting atomic.Int64
}

// Handler returns the handler of all routes, and of functions that are addressed
// by Host. Close ends the event streams that it writes.
func (g *Gateway) Handler() http.Handler {
	a := &api{g: g, auth: newAuthenticator(g.cfg.User, g.cfg.Password), own: map[function.Ref]bool{{Name: "localhost"}: true},
		feed: newStatusFeed(g), logSlots: make(streamSlots, maxLogStreams)}
	for _, host := range g.cfg.Hosts {
		if ref, ok := parseHost(host); ok {
			a.own[ref] = true
		}
	}
	return a
}

// handlerFunc serves one route.
type handlerFunc func(a *api, w http.ResponseWriter, r *request)

// route is one entry of the routing table.
type route struct {
	// path is the whole path, or a prefix that ends in a slash and is followed
	// by a name.
	path string
	// methods are those allowed; HEAD is allowed with GET. Nil allows all.
	methods []string
	// public routes need no credentials. All others do, and so do unknown paths
	// below protectedPrefix.
	public bool
	// subpaths: a longer path may follow the name.
	subpaths bool
	handle   handlerFunc
}

// functionPath is the route to functions, which handle requests of other origins
// themselves unless they have Spec.CORS.
const functionPath = "/function/"

// protectedPrefix is the prefix of OpenFaaS's management API.
const protectedPrefix = "/system/"

var (
	get        = []string{http.MethodGet}
	writes     = []string{http.MethodPost, http.MethodPut, http.MethodDelete}
	getOrWrite = []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete}
)

// routes is the routing table, the most frequent routes first. It does not apply
// to requests whose Host names a function and its namespace.
var routes = []route{
	{functionPath, nil, true, true, withFunction((*api).invoke)},
	{"/async-function/", nil, true, true, submitOrCancel},
	{"/async-call/", get, true, false, withCall((*api).showCall)},
	{"/wake-function/", []string{http.MethodGet, http.MethodPost}, true, false, withNamespacedFunction((*api).wake)},
	{"/status-function/", get, true, false, withNamespacedFunction((*api).status)},
	{"/status-functions", get, true, false, (*api).statuses},
	{"/status-functions-stream", get, true, false, (*api).stream},
	{"/healthz", get, true, false, (*api).healthz},

	{"/async-call/", []string{http.MethodDelete}, false, false, cancelCall},
	{"/system/functions", get, false, false, (*api).listFunctions},
	{"/system/functions", []string{http.MethodPost, http.MethodPut}, false, false, withDeployer((*api).deployFunction, deployInstead)},
	{"/system/functions", []string{http.MethodDelete}, false, false, withDeployer((*api).deleteFunction, deployInstead)},
	{"/system/function/", get, false, false, withNamespacedFunction((*api).describeFunction)},
	{"/system/scale-function/", []string{http.MethodPost}, false, false, (*api).scaleFunction},
	{"/system/async-calls", get, false, false, withQueue((*api).listCalls)},
	{"/system/dead-letters", []string{http.MethodGet, http.MethodPost}, false, false, withQueue((*api).serveDeadLetters)},
	{"/system/dead-letters/", []string{http.MethodGet, http.MethodPost, http.MethodDelete}, false, false, withCall((*api).serveDeadLetter)},
	{"/system/info", get, false, false, (*api).info},
	{"/system/namespaces", get, false, false, (*api).listNamespaces},
	{"/system/namespace/", getOrWrite, false, false, notImplemented("weir does not create namespaces: use kubectl create namespace, and add it to WEIR_NAMESPACE")},
	{"/system/secrets", get, false, false, withDeployer((*api).listSecrets, secretsInstead)},
	{"/system/secrets", writes, false, false, withDeployer((*api).changeSecret, secretsInstead)},
	{"/system/logs", get, false, false, withDeployer((*api).showLogs, "weir reads logs of functions only on Kubernetes: with WEIR_PROVIDER=local, they are in the output of weir")},
}

// These texts say what to do without a Deployer.
const (
	deployInstead  = "weir deploys functions only on Kubernetes: with WEIR_PROVIDER=local, add the function to weir's stack.yaml"
	secretsInstead = "weir manages secrets only on Kubernetes: with WEIR_PROVIDER=local, set environment variables in weir's stack.yaml"
)

// notImplemented serves a route of OpenFaaS that weir does not have.
func notImplemented(text string) handlerFunc {
	return func(_ *api, w http.ResponseWriter, _ *request) { writeText(w, http.StatusNotImplemented, text) }
}

// request is a request that matched a route or names a function by Host.
type request struct {
	*http.Request
	// name is what follows the route's path, up to the next slash or the query.
	// rest is the remaining path and query, unchanged.
	name, rest string
	// entry is the function, if the route names one.
	entry *fleet.Entry
}

// match reports whether the route has the target, which is a raw path and query.
func (t *route) match(target string) (name, rest string, ok bool) {
	after, ok := strings.CutPrefix(target, t.path)
	if !ok {
		return "", "", false
	}
	if !strings.HasSuffix(t.path, "/") {
		return "", after, after == "" || after[0] == '?'
	}
	end := strings.IndexAny(after, "/?")
	if end < 0 {
		end = len(after)
	}
	name, rest = after[:end], after[end:]
	if !t.subpaths && strings.HasPrefix(rest, "/") {
		return "", "", false
	}
	return name, rest, true
}

func (t *route) allows(method string) bool {
	if t.methods == nil {
		return true
	}
	for _, m := range t.methods {
		if m == method || m == http.MethodGet && method == http.MethodHead {
			return true
		}
	}
	return false
}

// isOwn reports whether weir itself responds to preflights and sets the CORS headers of the route.
func (t *route) isOwn() bool { return t.public && t.path != functionPath }

// answersPreflight reports whether r is a preflight for the route that weir responds to itself.
func (t *route) answersPreflight(r *http.Request) bool {
	return t.isOwn() && isPreflight(r) && t.allows(r.Header.Get(headerRequestMethod))
}

// hasRoute reports whether a route serves the method and target of a request.
func hasRoute(r *http.Request, target string) bool {
	for i := range routes {
		t := &routes[i]
		if _, _, ok := t.match(target); ok && (t.allows(r.Method) || t.answersPreflight(r)) {
			return true
		}
	}
	return false
}

// ServeHTTP routes a request to the function that its Host names, else to the
// first route that matches its path and method. Paths are compared as they were
// sent. They are not decoded, cleaned or redirected, so a protected path has
// only one spelling, and a function gets its path unchanged.
func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, ok := rawTarget(r)
	if !ok {
		writeText(w, http.StatusBadRequest, targetError(r))
		return
	}
	req := &request{Request: r}
	if req.entry = a.byHost(r, target); req.entry != nil {
		req.rest = target
		a.invoke(w, req)
		return
	}
	var allow []string
	for i := range routes {
		t := &routes[i]
		name, rest, ok := t.match(target)
		if !ok {
			continue
		}
		if !t.public && !a.auth.authorize(w, r) {
			return
		}
		if t.answersPreflight(r) {
			a.g.writePreflight(w, r)
			return
		}
		if !t.allows(r.Method) {
			allow = append(allow, t.methods...)
			continue
		}
		if t.isOwn() {
			a.g.setCORSHeaders(w.Header(), r)
		}
		req.name, req.rest = name, rest
		if !a.handleUnsynced(w, r, target) {
			t.handle(a, w, req)
		}
		return
	}
	switch {
	case allow != nil:
		w.Header().Set("Allow", strings.Join(allow, ", "))
		writeText(w, http.StatusMethodNotAllowed, "method not allowed; use "+strings.Join(allow, ", "))
	case a.handleUnsynced(w, r, target):
	case strings.HasPrefix(target, protectedPrefix) && !a.auth.authorize(w, r):
	default:
		writeText(w, http.StatusNotFound, "no such path; functions are at /function/NAME")
	}
}

// rawTarget returns the path and query of a request as the client sent them. ok
// is false for CONNECT, and for a target without a path.
func rawTarget(r *http.Request) (target string, ok bool) {
	if r.Method == http.MethodConnect {
		return "", false
	}
	target = r.RequestURI
	if target == "" {
		target = r.URL.RequestURI()
	}
	if strings.HasPrefix(target, "/") {
		return target, true
	}
	// Clients send scheme://host/path to a proxy.
	_, after, ok := strings.Cut(target, "://")
	if !ok {
		return "", false
	}
	end := strings.IndexAny(after, "/?")
	if end < 0 {
		return "/", true
	}
	return withSlash(after[end:]), true
}

// targetError explains why rawTarget failed.
func targetError(r *http.Request) string {
	sent := fmt.Sprintf("%.16s %.128q: ", r.Method, r.RequestURI)
	if r.Method == http.MethodConnect {
		return sent + "weir is not a proxy; send the request itself to /function/NAME, and remove weir from the client's proxy settings"
	}
	return sent + "expected a path that begins with /; functions are at /function/NAME"
}

// withSlash returns a path and query whose path is not empty.
func withSlash(rest string) string {
	if strings.HasPrefix(rest, "/") {
		return rest
	}
	return "/" + rest
}

// parseHost returns the function that a Host may name: NAME, NAME.NAMESPACE or the
// full name of a Service, NAME.NAMESPACE.svc with or without the cluster's domain.
func parseHost(host string) (ref function.Ref, ok bool) {
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		host = host[:i]
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	name, rest, hasNamespace := strings.Cut(host, ".")
	namespace, domain, hasDomain := strings.Cut(rest, ".")
	ok = name != "" && (!hasNamespace || namespace != "") && (!hasDomain || domain == "svc" || strings.HasPrefix(domain, "svc."))
	return function.Ref{Name: name, Namespace: namespace}, ok
}

// hostRef returns the function that a Host names, whether it exists or not. ok is
// false for the names of weir itself: they never lead to a function, which could
// otherwise get requests that are meant for weir. A name without a namespace may be
// one that weir does not know to be its own, so ok is also false if a route serves the request.
func (a *api) hostRef(r *http.Request, target string) (ref function.Ref, ok bool) {
	ref, ok = parseHost(r.Host)
	if !ok || a.own[ref] || ref.Namespace == "localhost" || ref.Namespace == "" && hasRoute(r, target) {
		return function.Ref{}, false
	}
	ref.Namespace = cmp.Or(ref.Namespace, a.g.cfg.Namespace)
	return ref, true
}

// byHost returns the function that the Host names, or nil.
func (a *api) byHost(r *http.Request, target string) *fleet.Entry {
	ref, ok := a.hostRef(r, target)
	if !ok {
		return nil
	}
	return a.g.cfg.Fleet.Get(ref)
}

// handleUnsynced handles requests that cannot be routed yet: until the fleet is
// synced, any Host in the form of a function's name may turn out to be one. It
// returns false if the request can be routed.
func (a *api) handleUnsynced(w http.ResponseWriter, r *http.Request, target string) bool {
	if a.synced() {
		return false
	}
	ref, ok := a.hostRef(r, target)
	if !ok {
		return false
	}
	if _, err := function.ParseRef(ref.String(), ""); err != nil {
		return false
	}
	if path, _, _ := strings.Cut(target, "?"); path == "/healthz" {
		return false
	}
	if a.awaitSync(r) {
		a.ServeHTTP(w, r)
		return true
	}
	writeUnsynced(w)
	return true
}

// syncTimeout limits how long a request waits until the fleet is synced. If it
// takes longer, the provider is probably unavailable.
const syncTimeout = 10 * time.Second

// awaitSync waits until the fleet is synced, and reports whether it is. After a
// restart, weir may get requests before its readiness is checked again.
func (a *api) awaitSync(r *http.Request) bool {
	if a.synced() {
		return true
	}
	defer a.waiting.Add(-1)
	if a.waiting.Add(1) > int64(a.g.cfg.HoldRequests) {
		return false
	}
	timer := time.NewTimer(min(a.g.cfg.HoldTime, syncTimeout))
	defer timer.Stop()
	select {
	case <-a.g.cfg.Fleet.Synced():
	case <-timer.C:
	case <-r.Context().Done():
	case <-a.g.ctx.Done():
	}
	return a.synced()
}

// synced reports whether all existing functions are known. Before that, an
// unknown name does not mean 404.
func (a *api) synced() bool { return synced(a.g.cfg.Fleet) }

func writeUnsynced(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "1")
	writeText(w, http.StatusServiceUnavailable, "weir has not read the list of functions yet; try again, and see weir's log if this persists")
}

// withFunction returns a handler that looks up the function in the path for handle. It
// ignores the query, which belongs to the function.
func withFunction(handle handlerFunc) handlerFunc {
	return func(a *api, w http.ResponseWriter, r *request) {
		status := a.lookup(w, r, a.g.cfg.Namespace)
		switch status {
		case 0:
			handle(a, w, r)
		case http.StatusNotFound, http.StatusBadRequest:
			a.g.metrics.countUnknown(status)
		}
	}
}

// withNamespacedFunction returns a handler that looks up the function in the path for
// handle. The query may contain its namespace.
func withNamespacedFunction(handle handlerFunc) handlerFunc {
	return func(a *api, w http.ResponseWriter, r *request) {
		if a.lookup(w, r, a.namespace(r, "")) == 0 {
			handle(a, w, r)
		}
	}
}

// openFaaSNamespace is the namespace that faas-cli and OpenFaaS's SDK add to names without one when
// they call a function.
const openFaaSNamespace = "openfaas-fn"

func (a *api) find(ref function.Ref) *fleet.Entry {
	e := a.g.cfg.Fleet.Get(ref)
	if e == nil && ref.Namespace == openFaaSNamespace {
		e = a.g.cfg.Fleet.Get(function.Ref{Name: ref.Name, Namespace: a.g.cfg.Namespace})
	}
	return e
}

// lookup sets r.entry to the function r.name. namespace applies if the name has
// none. If there is no such function, lookup writes an error and returns its
// status, otherwise 0.
func (a *api) lookup(w http.ResponseWriter, r *request, namespace string) int {
	ref, err := function.ParseRef(r.name, namespace)
	if err != nil {
		writeText(w, http.StatusBadRequest, err.Error())
		return http.StatusBadRequest
	}
	r.entry = a.find(ref)
	if r.entry == nil && a.awaitSync(r.Request) {
		r.entry = a.find(ref)
	}
	switch {
	case r.entry != nil:
		return 0
	case !a.synced():
		writeUnsynced(w)
		return http.StatusServiceUnavailable
	}
	if conflict := a.g.cfg.Conflict(ref.Namespace); conflict != "" {
		writeText(w, http.StatusServiceUnavailable, conflict)
		return http.StatusServiceUnavailable
	}
	writeText(w, http.StatusNotFound, function.ErrNotFound.Error()+": "+ref.String())
	return http.StatusNotFound
}

// invoke forwards a request to its function.
func (a *api) invoke(w http.ResponseWriter, r *request) {
	rest := withSlash(r.rest)
	if path := healthCheckPath(rest); path != "" {
		serveHealthCheck(w, r, path)
		return
	}
	if r.entry.Function().Spec.CORS && isPreflight(r.Request) {
		a.g.writePreflight(w, r.Request)
		return
	}
	a.auth.removePassword(r.Request)
	a.g.serve(w, r.Request, r.entry, rest)
}

// healthCheckPath returns contract.HealthPath or contract.ReadyPath if fwatchdog would
// decode the path in rest to that, otherwise "".
func healthCheckPath(rest string) string {
	// The second byte rules out nearly all paths.
	if len(rest) < len(contract.ReadyPath) || rest[1] != '_' && rest[1] != '%' {
		return ""
	}
	path, _, _ := strings.Cut(rest, "?")
	path, err := url.PathUnescape(path)
	if err == nil && (path == contract.HealthPath || path == contract.ReadyPath) {
		return path
	}
	return ""
}

// serveHealthCheck responds to a health or readiness check of a function as a whole,
// from the known state of its pods. It does not wake the function.
func serveHealthCheck(w http.ResponseWriter, r *request, path string) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", http.MethodGet)
		writeText(w, http.StatusMethodNotAllowed, "method not allowed; use GET")
		return
	}
	if path == contract.HealthPath {
		writeText(w, http.StatusOK, "OK")
		return
	}
	if fn := r.entry.Function(); fn.Spec.Stopped {
		writeText(w, http.StatusServiceUnavailable, stoppedError(fn.Ref, "it").text)
		return
	}
	started, hasRoom := 0, false
	for _, p := range r.entry.Pods() {
		if p.State() == fleet.Started {
			started++
			hasRoom = hasRoom || p.Status().HasRoom
		}
	}
	switch {
	case hasRoom:
		writeText(w, http.StatusOK, "OK")
	case started > 0:
		writeText(w, http.StatusTooManyRequests, "all pods of "+r.entry.Function().String()+" are full; a request would wait")
	default:
		writeText(w, http.StatusServiceUnavailable, "no pod of "+r.entry.Function().String()+" is running; a request would start one and wait")
	}
}

// wake scales a function from zero without a request to it.
func (a *api) wake(w http.ResponseWriter, r *request) {
	if fn := r.entry.Function(); fn.Spec.Stopped {
		writeText(w, http.StatusServiceUnavailable, stoppedError(fn.Ref, "it").text)
		return
	}
	running := r.entry.StartedPods() > 0
	a.g.wake(r.entry) // restarts the idle time of a running function
	switch {
	case r.Method == http.MethodPost: // as SlimFaas does
		w.WriteHeader(http.StatusNoContent)
	case running:
		writeText(w, http.StatusOK, "awake")
	default:
		writeText(w, http.StatusAccepted, "waking")
	}
}

// healthz reports whether new requests should be sent to this gateway.
func (a *api) healthz(w http.ResponseWriter, _ *request) {
	switch {
	case a.g.Draining():
		writeText(w, http.StatusServiceUnavailable, "draining")
	case !a.g.Ready():
		writeUnsynced(w)
	case a.g.cfg.Conflict("") != "":
		writeText(w, http.StatusServiceUnavailable, a.g.cfg.Conflict(""))
	default:
		writeText(w, http.StatusOK, "OK")
	}
}

// writeText writes a response of one line.
func writeText(w http.ResponseWriter, status int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text + "\n")) // fails only if the client disconnected
}

func writeJSON(w http.ResponseWriter, v any) {
	text, err := json.Marshal(v)
	if err != nil {
		writeText(w, http.StatusInternalServerError, "encode the response: "+err.Error())
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	_, _ = w.Write(append(text, '\n'))
}
