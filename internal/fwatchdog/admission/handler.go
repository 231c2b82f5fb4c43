package admission

import (
	"net/http"
	"time"
)

// Handler is a process that requests may have to wait for. Its methods must not block, or call the Controller.
type Handler interface {
	// BeginRequest keeps the handler awake until EndRequest.
	BeginRequest(*http.Request)
	EndRequest(*http.Request)
	// BeginProbe takes their place for a probe. If the handler sleeps, it returns false, and EndProbe does not follow.
	BeginProbe() bool
	EndProbe()
	// AcceptedClasses reports which classes need not wait for a start.
	AcceptedClasses() (limited, light, probes bool)
	// CountRequest is the last step of an admission. Unless ok, the request waits for a start. The CountedRequest may be nil.
	CountRequest(r *http.Request, light bool) (j CountedRequest, ok bool)
	// RequestStart asks for a start. Once done is closed, result returns why the start has failed, or nil to ask again.
	RequestStart() (done <-chan struct{}, result func() error)
	// StalledTime returns the total time in which the handler could not start.
	StalledTime() time.Duration
}

// A CountedRequest delays the handler's restart until End, or until MarkStream says that it will not end by itself. The type is an
// alias, so that a Handler need not import this package.
type CountedRequest = interface {
	MarkStream()
	End(abandoned bool)
}

// alwaysReadyHandler is the Handler of the modes that have no process to wait for.
type alwaysReadyHandler struct{}

func (alwaysReadyHandler) BeginRequest(*http.Request)                     {}
func (alwaysReadyHandler) EndRequest(*http.Request)                       {}
func (alwaysReadyHandler) BeginProbe() (allowed bool)                     { return true }
func (alwaysReadyHandler) EndProbe()                                      {}
func (alwaysReadyHandler) AcceptedClasses() (limited, light, probes bool) { return true, true, true }
func (alwaysReadyHandler) CountRequest(r *http.Request, light bool) (_ CountedRequest, admitted bool) {
	return nil, true
}
func (alwaysReadyHandler) RequestStart() (done <-chan struct{}, result func() error) { return nil, nil }
func (alwaysReadyHandler) StalledTime() time.Duration                                { return 0 }
