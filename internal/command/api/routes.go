package api

import (
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// handlerFunc serves one route.
type handlerFunc func(a *API, w http.ResponseWriter, r *request)

// route is one entry of the routing table.
type route struct {
	// path is the whole path, or a prefix that ends in a slash and is followed
	// by a name.
	path string
	// methods are those allowed; HEAD is allowed with GET. Nil allows all.
	methods []string
	// A public route needs no password, but does need a key if its function has weir/keys; see access.go. All other routes are
	// protected, and so are unknown paths below protectedPrefix.
	public bool
	// forOwners opens the route to an owner's key, and limits such a request to that owner's functions; see scope.go. Without
	// it, a protected route refuses the key, and a public one treats it like a caller's key.
	forOwners bool
	// subpaths: a longer path may follow the name, and is for the function.
	subpaths bool
	handle   handlerFunc
}

// closedRoute authorizes what has no entry in the table.
var closedRoute = &route{}

// functionPath is the route to functions, which handle requests of other origins
// themselves unless they have Spec.CORS.
const functionPath = "/function/"

// protectedPrefix is the prefix of OpenFaaS's management API.
const protectedPrefix = "/system/"

var (
	getMethods        = []string{http.MethodGet}
	writeMethods      = []string{http.MethodPost, http.MethodPut, http.MethodDelete}
	getOrWriteMethods = []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete}
)

// routes is the routing table, the most frequent routes first. It does not apply
// to requests whose Host names a function and its namespace.
var routes = []route{
	{path: functionPath, public: true, subpaths: true, handle: withFunction((*API).invoke)},
	{path: asyncFunctionPath, public: true, subpaths: true, handle: (*API).submitOrCancel},
	{path: "/async-call/", methods: getMethods, public: true, forOwners: true, handle: withQueueAndCallID((*API).showCall)},
	{path: contract.ProgressPath, methods: []string{http.MethodPost}, public: true, handle: (*API).reportProgress},
	{path: "/wake-function/", methods: []string{http.MethodGet, http.MethodPost}, public: true, forOwners: true, handle: withNamespacedFunction((*API).wake)},
	{path: "/wake-functions", methods: []string{http.MethodPost}, public: true, forOwners: true, handle: (*API).wakeAll},
	{path: "/status-function/", methods: getMethods, public: true, forOwners: true, handle: withNamespacedFunction((*API).serveStatus)},
	{path: "/status-functions", methods: getMethods, public: true, forOwners: true, handle: (*API).serveAllStatuses},
	{path: "/status-functions-stream", methods: getMethods, public: true, forOwners: true, handle: (*API).serveStatusStream},
	{path: "/healthz", methods: getMethods, public: true, handle: (*API).healthz},

	{path: "/async-call/", methods: []string{http.MethodDelete}, forOwners: true, handle: cancelCall},
	{path: "/system/functions", methods: getMethods, forOwners: true, handle: (*API).listFunctions},
	{path: "/system/functions", methods: []string{http.MethodPost, http.MethodPut}, handle: withDeployer((*API).deployFunction, deployUnsupportedText)},
	{path: "/system/functions", methods: []string{http.MethodDelete}, handle: withDeployer((*API).deleteFunction, deployUnsupportedText)},
	{path: "/system/function/", methods: getMethods, forOwners: true, handle: withNamespacedFunction((*API).describeFunction)},
	{path: "/system/scale-function/", methods: []string{http.MethodPost}, handle: (*API).scaleFunction},
	{path: "/system/async-calls", methods: getMethods, forOwners: true, handle: withQueueAndPage((*API).listCalls)},
	{path: "/system/async-results", methods: getMethods, forOwners: true, handle: withQueueAndPage((*API).listResults)},
	{path: "/system/async-calls", methods: []string{http.MethodDelete}, forOwners: true, handle: withQueueAndPage((*API).cancelAll)},
	{path: "/system/async-backlog", methods: getMethods, forOwners: true, handle: withQueue((*API).showBacklogSnapshot)},
	{path: "/system/async-store", methods: getMethods, forOwners: true, handle: withQueue((*API).showStoreStatus)},
	{path: "/system/async-calls/", methods: getMethods, forOwners: true, handle: withQueueAndCallID((*API).showRequest)},
	{path: "/system/dead-letters", methods: []string{http.MethodGet, http.MethodPost}, forOwners: true, handle: withQueueAndPage((*API).serveDeadLetters)},
	{path: "/system/dead-letters", methods: []string{http.MethodDelete}, forOwners: true, handle: withQueue((*API).deleteDeadLetters)},
	{path: "/system/dead-letters/", methods: []string{http.MethodGet, http.MethodPost, http.MethodDelete}, forOwners: true, handle: withQueueAndCallID((*API).serveDeadLetter)},
	{path: "/system/info", methods: getMethods, handle: (*API).serveInfo},
	{path: "/system/namespaces", methods: getMethods, forOwners: true, handle: (*API).listNamespaces},
	{path: "/system/namespace/", methods: getOrWriteMethods, handle: notImplemented("weir does not create namespaces: use kubectl create namespace, and add it to WEIR_NAMESPACE")},
	{path: "/system/secrets", methods: getMethods, handle: withDeployer((*API).listSecrets, secretsUnsupportedText)},
	{path: "/system/secrets", methods: writeMethods, handle: withDeployer((*API).changeSecret, secretsUnsupportedText)},
	{path: "/system/logs", methods: getMethods, forOwners: true, handle: (*API).showLogs},
}

// These texts say what to do without a Deployer.
const (
	deployUnsupportedText  = "weir deploys functions only on Kubernetes: with WEIR_PROVIDER=local, add the function to weir's stack.yaml"
	secretsUnsupportedText = "weir manages secrets only on Kubernetes: with WEIR_PROVIDER=local, put each secret into a file in .secrets/ beside weir's stack.yaml, and list it in the function's secrets"
)

// notImplemented serves a route of OpenFaaS that weir does not have.
func notImplemented(text string) handlerFunc {
	return func(_ *API, w http.ResponseWriter, _ *request) { gateway.WriteText(w, http.StatusNotImplemented, text) }
}

// request is a request that matched a route or names a function by Host.
type request struct {
	*http.Request
	// name is what follows the route's path, up to the next slash or the query.
	// rest is the remaining path and query, unchanged.
	name, rest string
	// isCall: the function is to get rest.
	isCall bool
	// prefix is zero except for the route of functionPath.
	prefix gateway.PathPrefix
	// entry is the function, if the route names one. Only admit sets it.
	entry *fleet.Entry
	// scope has the functions that exist for the request. Only authorize sets it.
	scope Scope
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
	name, rest = cutFirstSegment(after)
	if !t.subpaths && strings.HasPrefix(rest, "/") {
		return "", "", false
	}
	return name, rest, true
}

// cutFirstSegment splits a raw path and query before the first slash or the query.
func cutFirstSegment(s string) (name, rest string) {
	end := strings.IndexAny(s, "/?")
	if end < 0 {
		end = len(s)
	}
	return s[:end], s[end:]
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

// handlesCORS reports whether weir itself responds to preflights and sets the CORS headers of the route.
func (t *route) handlesCORS() bool { return t.public && t.path != functionPath }

// handlesPreflight reports whether r is a preflight for the route that weir responds to itself.
func (t *route) handlesPreflight(r *http.Request) bool {
	return t.handlesCORS() && gateway.IsPreflight(r) && t.allows(r.Header.Get(gateway.HeaderRequestMethod))
}

// hasRoute reports whether a route serves the method and target of a request.
func hasRoute(r *http.Request, target string) bool {
	for i := range routes {
		t := &routes[i]
		if _, _, ok := t.match(target); ok && (t.allows(r.Method) || t.handlesPreflight(r)) {
			return true
		}
	}
	return false
}

// isRoutePath reports whether a route has the target, with any method.
func isRoutePath(target string) bool {
	for i := range routes {
		if _, _, ok := routes[i].match(target); ok {
			return true
		}
	}
	return false
}

// ServeHTTP routes a request to the function that its Host names, else to the
// first route that matches its path and method, else to Config.Root. Paths are compared as they were
// sent. They are not decoded, cleaned or redirected, so a protected path has
// only one spelling, and a function gets its path unchanged.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, ok := gateway.RequestTarget(w, r)
	if !ok {
		return
	}
	req := &request{Request: r}
	if e := a.functionByHost(r, target); e != nil {
		req.rest = target
		req.isCall = true
		if a.admit(w, req, e) {
			a.invoke(w, req)
		}
		return
	}
	if a.refuseMissingHost(w, r, target) {
		return
	}
	var allow []string
	for i := range routes {
		t := &routes[i]
		name, rest, ok := t.match(target)
		if !ok {
			continue
		}
		if t.path != functionPath {
			httpserver.MarkBlocking(w)
		}
		if !a.authorize(w, req, t) {
			return
		}
		preflight := t.handlesPreflight(r)
		if !preflight && !t.allows(r.Method) {
			allow = append(allow, t.methods...)
			continue
		}
		req.name, req.rest = name, rest
		req.isCall = t.subpaths
		if t.path == functionPath {
			req.prefix = gateway.PathPrefix{Path: target[:len(target)-len(rest)], HasRoute: isRoutePath}
		}
		switch {
		case a.handleBeforeFleetSync(w, r, target): // first, or a function's response could get the route's CORS headers
		case preflight:
			a.writePreflight(w, req, t)
		default:
			a.setCORSHeaders(w, req, t)
			t.handle(a, w, req)
		}
		return
	}
	switch {
	case allow != nil:
		w.Header().Set("Allow", strings.Join(allow, ", "))
		gateway.WriteText(w, http.StatusMethodNotAllowed, "method not allowed; use "+strings.Join(allow, ", "))
	case a.cfg.Root != "":
		a.serveAtRoot(w, r, function.Ref{Name: a.cfg.Root, Namespace: a.cfg.Namespace}, target)
	case a.handleBeforeFleetSync(w, r, target):
	case strings.HasPrefix(target, protectedPrefix) && !a.authorize(w, req, closedRoute):
	case a.redirectToReferer(w, r, target):
	default:
		gateway.WriteText(w, http.StatusNotFound, a.noRouteText(r))
	}
}

// ManagementHandler returns a handler of the routes for a port that only operators use. No route is public there, no Host
// names a function, and no page of another origin may read a response.
func (a *API) ManagementHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target, ok := gateway.RequestTarget(w, r)
		if !ok {
			return
		}
		req := &request{Request: r}
		for _, t := range routes {
			name, rest, ok := t.match(target)
			if !ok || !t.allows(r.Method) || t.path == functionPath {
				continue
			}
			t.public = false
			req.name, req.rest = name, rest
			req.isCall = t.subpaths
			if a.authorize(w, req, &t) {
				t.handle(a, w, req)
			}
			return
		}
		if a.authorize(w, req, closedRoute) {
			gateway.WriteText(w, http.StatusNotFound, "no such path")
		}
	})
}
