package api

import (
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// redirectToReferer handles an absolute link, such as /static/site.css, of a page below /function/NAME. Call
// it for a target without a route. It returns false if the request does not come from such a page, or comes
// through a proxy, where the browser may see other paths than weir.
func (a *API) redirectToReferer(w http.ResponseWriter, r *http.Request, target string) (redirected bool) {
	page, ok := strings.CutPrefix(r.Referer(), "http://"+r.Host+functionPath)
	if !ok || gateway.FromProxy(r) {
		return false
	}
	name, _ := cutFirstSegment(page)
	if ref, err := function.ParseRef(name, a.cfg.Namespace); err != nil || a.findFunction(ref) == nil {
		return false
	}
	gateway.WriteRedirect(w, functionPath+name+target)
	return true
}
