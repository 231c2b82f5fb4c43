package gateway

import (
	"net"
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/scale/fleet"
)

var errPrivate = &ErrorResponse{Status: http.StatusForbidden, Reason: contract.ErrorPrivate,
	Text: "this function or path is private: from a public address or through a proxy, it needs a key of the function or weir's password"}

// RefusePrivate responds to a stranger's request for what function.Visibility marks as private. A preflight cannot have a
// key, so weir answers it for a function with Spec.CORS.
func (g *Gateway) RefusePrivate(w http.ResponseWriter, r *http.Request, e *fleet.Entry) {
	if e.Function().Spec.CORS && IsPreflight(r) {
		g.WritePreflight(w, r)
		return
	}
	g.setFunctionCORSHeaders(e, w.Header(), r)
	g.writePrivateError(w, r, e)
}

func (g *Gateway) writePrivateError(w http.ResponseWriter, r *http.Request, e *fleet.Entry) {
	g.RecordError(e.Function().Ref, errPrivate)
	if grpccall.IsGRPC(r) {
		errPrivate.setHeaders(w.Header())
		grpccall.WriteTrailersOnly(w, r, errPrivate.Status, errPrivate.Text)
		return
	}
	WriteError(w, errPrivate)
}

// hidesRequest reports whether a request to a function's own Service is that of a stranger, and for a private path.
func (h *serviceHandler) hidesRequest(r *http.Request, access *function.Access, target string) bool {
	if !access.Visibility.HasPrivatePaths() {
		return false
	}
	return access.HidesPath(Identify(r, h.takeCredentials(r)), target)
}

// hidesConnection is the same for a connection whose bytes weir does not read, and which can ask for any path. Only the
// function's own port has the paths that the rules name.
func (s *tcpServer) hidesConnection(client net.Conn, access *function.Access) bool {
	isPrivate := access.Visibility.PrivateByDefault
	if s.port == 0 {
		isPrivate = access.Visibility.HasPrivatePaths()
	}
	return isPrivate && Identify(&http.Request{RemoteAddr: client.RemoteAddr().String()}, nil).IsStranger()
}
