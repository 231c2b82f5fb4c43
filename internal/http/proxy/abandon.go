package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

// AbandonedTracker takes over abandoned requests.
type AbandonedTracker interface {
	// Track is called by Serve, with its arguments.
	Track(http.ResponseWriter, *http.Request, *AbandonedRequest)
}

// AbandonOutcome is how an AbandonedRequest has ended.
type AbandonOutcome uint8

const (
	// OutcomeResponded means that the upstream has begun its final response, possibly because it saw the disconnect.
	OutcomeResponded AbandonOutcome = iota
	// OutcomeClosed means that the upstream has closed the connection without a valid response.
	OutcomeClosed
	// OutcomeTimedOut means that the upstream has done neither within the limit of Wait.
	OutcomeTimedOut
	// OutcomeDropped means that this side has stopped following the request, so that its end is unknown.
	OutcomeDropped
)

// AbandonedRequest is a request that the upstream has received and not answered, and whose client has left or timed out.
// Call Wait or Drop.
type AbandonedRequest struct {
	// Cause is the error of Serve.
	Cause error
	// Status is that of the response, once Wait has returned OutcomeResponded.
	Status int

	proxy  *Proxy
	answer func() (status int, _ error) // waits for the head of the response; nil if none can arrive
	hangUp func()                       // interrupts answer
	once   sync.Once
	ending AbandonOutcome
}

// Wait waits for the end of the request, but no longer than limit. It discards the response.
func (a *AbandonedRequest) Wait(limit time.Duration) AbandonOutcome {
	a.proxy.abandoned.Store(a, nil)
	defer a.proxy.abandoned.Delete(a)
	defer time.AfterFunc(limit, func() { a.finishOnce(OutcomeTimedOut) }).Stop()
	if a.answer == nil || a.proxy.pool.isClosed() {
		return a.Drop()
	}
	status, err := a.answer()
	if err != nil {
		return a.finishOnce(OutcomeClosed)
	}
	a.Status = status
	return a.finishOnce(OutcomeResponded)
}

// Drop closes the connection or stream of the request. It returns OutcomeDropped, unless the request has ended before.
func (a *AbandonedRequest) Drop() AbandonOutcome { return a.finishOnce(OutcomeDropped) }

// finishOnce returns the argument of its first call.
func (a *AbandonedRequest) finishOnce(e AbandonOutcome) AbandonOutcome {
	a.once.Do(func() {
		a.ending = e
		a.hangUp()
	})
	return a.ending
}

func (p *Proxy) dropAbandoned() {
	for a := range p.abandoned.Range {
		a.(*AbandonedRequest).Drop()
	}
}

// abandon is called when err has ended the wait for a response with HTTP/1.1. It passes the connection
// to the Follower if the upstream may still be working. The upload must have ended.
func (x *exchange) abandon(err error) {
	if x.proxy.Follower == nil || x.conn == nil || x.conn.totalSent() == x.sentBefore || errors.Is(err, ErrBadResponse) {
		return
	}
	x.conn.interrupt() // so that a late onClientDisconnect has no effect
	if !x.isRequestFullySent() {
		x.conn.closeWrite() // even with HideDisconnect, because the upstream would wait for the rest
	}
	c := x.takeConn()
	c.BindToTask(nil)
	_ = c.Conn.SetDeadline(time.Time{})
	rest := &exchange{conn: c, in: x.in}
	x.in = reader{}
	x.proxy.Follower.Track(x.w, x.r, &AbandonedRequest{Cause: err, proxy: x.proxy, answer: rest.skipInterimResponses, hangUp: func() { c.Close() }})
}

// isRequestFullySent reports whether the request was written to its end.
func (x *exchange) isRequestFullySent() bool {
	if x.streamed {
		return x.upload != nil && x.upload.complete
	}
	return x.conn.totalSent()-x.sentBefore == int64(len(x.out)+len(x.outBody))
}

// skipInterimResponses is awaitResponse for an exchange that has neither a client nor a deadline.
func (x *exchange) skipInterimResponses() (status int, _ error) {
	defer x.in.reset()
	for {
		if err := x.readHead(); err != nil || x.head.status >= 200 || x.head.status == http.StatusSwitchingProtocols {
			return x.head.status, err
		}
	}
}

// roundTripHTTP2 sends out, and waits for the head of the response until the context of out ends.
func (x *exchange) roundTripHTTP2(out *http.Request) (response *http.Response, err error) {
	p, ctx := x.proxy, out.Context()
	var working *detachedStream
	if p.HideDisconnect {
		response, working, err = roundTripDetached(p.transport(x.route), out)
	} else {
		response, err = p.transport(x.route).RoundTrip(out)
	}
	if err != nil && ctx.Err() != nil && p.Follower != nil {
		// HTTP/2 can show a disconnect only by resetting the stream, and no answer follows that.
		a := &AbandonedRequest{Cause: x.classifyHTTP2Error(ctx, err), proxy: p, hangUp: func() {}}
		if working != nil {
			a.answer, a.hangUp = working.awaitResponse, working.reset
		}
		p.Follower.Track(x.w, x.r, a)
	}
	return response, err
}

// detachedStream is a stream of HTTP/2 that can outlast its client.
type detachedStream struct {
	reset context.CancelFunc

	mu      sync.Mutex
	sentAll bool
	wrote   chan struct{} // closed when the first attempt to send has ended

	done     chan struct{} // closed when the fields below are set
	response *http.Response
	err      error
}

// roundTripDetached is t.RoundTrip. But if the context of out ends between the end of the request and the
// response, it leaves the stream open and returns it.
func roundTripDetached(t *http.Transport, out *http.Request) (*http.Response, *detachedStream, error) {
	client := out.Context()
	ctx, reset := context.WithCancel(context.Background())
	s := &detachedStream{reset: reset, wrote: make(chan struct{}), done: make(chan struct{})}
	noteWrite := sync.OnceFunc(func() { close(s.wrote) })
	out = out.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(info httptrace.WroteRequestInfo) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sentAll = info.Err == nil
		noteWrite()
	}}))
	if open := out.GetBody; open != nil {
		out.GetBody = func() (io.ReadCloser, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.sentAll = false
			if client.Err() != nil {
				return nil, client.Err() // the buffer may belong to another request by now
			}
			return open()
		}
	}
	go func() {
		defer close(s.done)
		s.response, s.err = t.RoundTrip(out)
	}()
	select {
	case <-s.done:
	case <-client.Done():
		if s.awaitSent() {
			return nil, s, context.Cause(client)
		}
	}
	context.AfterFunc(client, reset)
	<-s.done
	return s.response, nil, s.err
}

// awaitSent reports whether all of the request is sent. net/http says so only after the upstream has got it.
func (s *detachedStream) awaitSent() (fullySent bool) {
	const patience = 250 * time.Millisecond
	select {
	case <-s.wrote:
	case <-s.done:
	case <-time.After(patience):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sentAll
}

func (s *detachedStream) awaitResponse() (status int, _ error) {
	<-s.done
	if s.err != nil {
		return 0, s.err
	}
	_ = s.response.Body.Close()
	return s.response.StatusCode, nil
}
