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
	// BeginCheck takes their place for a Probe. If the handler sleeps, it returns false, and EndCheck does not follow.
	BeginCheck() bool
	EndCheck()
	// Accepts reports which classes need not wait for a start.
	Accepts() (limited, light, probes bool)
	// CountRequest is the last step of an admission. Unless ok, the request waits for a start. The Job may be nil.
	CountRequest(r *http.Request, light bool) (j Job, ok bool)
	// Want asks for a start. Once done is closed, result returns why the start has failed, or nil to ask again.
	Want() (done <-chan struct{}, result func() error)
	// Stalled returns the total time in which the handler could not start.
	Stalled() time.Duration
}

// A Job delays the handler's restart until End, or until MarkStream says that it will not end by itself. The type is an
// alias, so that a Handler need not import this package.
type Job = interface {
	MarkStream()
	End(abandoned bool)
}

// alwaysThere is the Handler of the modes that have no process to wait for.
type alwaysThere struct{}

func (alwaysThere) BeginRequest(*http.Request)                   {}
func (alwaysThere) EndRequest(*http.Request)                     {}
func (alwaysThere) BeginCheck() bool                             { return true }
func (alwaysThere) EndCheck()                                    {}
func (alwaysThere) Accepts() (limited, light, probes bool)       { return true, true, true }
func (alwaysThere) CountRequest(*http.Request, bool) (Job, bool) { return nil, true }
func (alwaysThere) Want() (<-chan struct{}, func() error)        { return nil, nil }
func (alwaysThere) Stalled() time.Duration                       { return 0 }
