package call

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// AsyncCalls is what a drain needs to know about weir's asynchronous calls.
type AsyncCalls struct {
	// InPod means that the program runs in Kubernetes. Elsewhere, contract.HeaderGracePeriod is not from weir, and is ignored.
	InPod bool
	// StderrToken is the value of contract.HeaderStderrToken.
	StderrToken string

	running, gracePeriod atomic.Int64
	interrupted          atomic.Bool
}

// AnyRunning reports whether the handler has a call.
func (a *AsyncCalls) AnyRunning() bool { return a.running.Load() > 0 }

// GracePeriod returns the contract.HeaderGracePeriod of the last call that had one, or 0.
func (a *AsyncCalls) GracePeriod() time.Duration { return time.Duration(a.gracePeriod.Load()) }

// MarkInterrupted is called before the handler gets its stop signal. A call that fails afterwards is not to blame.
func (a *AsyncCalls) MarkInterrupted() { a.interrupted.Store(true) }

func (a *AsyncCalls) begin(r *http.Request) {
	if d, _ := time.ParseDuration(r.Header.Get(contract.HeaderGracePeriod)); d > 0 && a.InPod {
		a.gracePeriod.Store(int64(d))
	}
	delete(r.Header, contract.HeaderGracePeriod) // the handler might pass it on to other pods
	a.running.Add(1)
}

func (a *AsyncCalls) end() { a.running.Add(-1) }
