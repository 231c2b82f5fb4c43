package gateway

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// bodyTimeout limits reading the body of an asynchronous call.
const bodyTimeout = time.Minute

// ReadAsyncCall reads a request to a function, and returns it as an asynchronous call that is to be stored. prefix is
// /function/NAME, and path is as for Serve. limit is the size of the largest body; a Content-Length must not exceed it.
func (g *Gateway) ReadAsyncCall(w http.ResponseWriter, r *http.Request, e *fleet.Entry, prefix, path string, limit int64) (*storage.Message, error) {
	body, err := g.readBody(w, r, e, limit)
	if err != nil {
		return nil, err
	}
	g.removeOwnerKeys(r.Header) // the store must not have them either
	header := g.storedHeader(r, prefix)
	storeVisitor(header, r, e.Function())
	return &storage.Message{
		Function: e.Function().Ref, Method: r.Method, Path: withLeadingSlash(path), Host: r.Host,
		Header: header, Body: body, CallID: clientCallID(r), Callback: r.Header.Get(contract.HeaderCallbackURL),
	}, nil
}

func (g *Gateway) readBody(w http.ResponseWriter, r *http.Request, e *fleet.Entry, limit int64) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	size := int(limit)
	if r.ContentLength >= 0 {
		size = int(r.ContentLength)
	}
	d := g.dispatch.DispatcherFor(e)
	if err := d.ReserveBufferBytes(size); err != nil {
		return nil, err
	}
	defer func() { _ = d.ReserveBufferBytes(-size) }()
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout))
	body, err := requestbody.ReadAll(r, limit)
	if err != nil {
		return nil, err
	}
	_ = control.SetReadDeadline(time.Time{})
	return body, nil
}

// storedHeader returns the request's header without hop-by-hop headers, and with
// the X-Forwarded headers that weir adds. The function does not get the callback URL,
// because functions log headers, and the URL may contain a secret.
func (g *Gateway) storedHeader(r *http.Request, prefix string) http.Header {
	stored := make(http.Header, len(r.Header)+3)
	connection := r.Header["Connection"]
	for name, values := range r.Header {
		if !http1.HopByHop(name) && name != "Expect" && !http1.HasToken(connection, name) && name != contract.HeaderCallbackURL {
			stored[name] = values
		}
	}
	clients, localProxy := g.forwardedFor(r)
	v := []string{clients, r.Host, prefix, localProxy} // one allocation for all
	stored[contract.HeaderForwardedFor] = v[0:1:1]
	delete(stored, contract.HeaderLocalProxy)
	if localProxy != "" {
		stored[contract.HeaderLocalProxy] = v[3:4:4]
	}
	if r.Host != "" && stored[headerForwardedHost] == nil {
		stored[headerForwardedHost] = v[1:2:2]
	}
	if stored[headerForwardedPrefix] == nil {
		stored[headerForwardedPrefix] = v[2:3:3]
	}
	return stored
}
