package admission

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// A Rejection is the response to a request that the handler has not received.
type Rejection struct {
	Status int
	Reason string // for contract.HeaderReject
	Text   string
}

func (r *Rejection) Error() string { return r.Text }

var (
	// ErrShuttingDown and ErrHandlerExited are the causes for Close.
	ErrShuttingDown  = &Rejection{http.StatusServiceUnavailable, contract.RejectDraining, "shutting down; the request was not started"}
	ErrHandlerExited = &Rejection{http.StatusBadGateway, contract.RejectHandler, "the handler exited before a slot was free"}
	// ErrAsleep is the error of a Probe while the handler sleeps.
	ErrAsleep = errors.New("the handler sleeps")

	errRestarting = &Rejection{http.StatusServiceUnavailable, contract.RejectRestart, "the handler is being started again" + retryLater}
	errNeedsBody  = errors.New("the body has not arrived")
)

const (
	retryLater   = "; retry later or on another pod"
	notListening = "the handler does not accept connections yet"
)

// slotsTaken has the text of OpenFaaS.
func slotsTaken(limit int) error {
	return &Rejection{http.StatusTooManyRequests, contract.RejectInflight, "Concurrent request limit exceeded. Max concurrent requests: " + strconv.Itoa(limit)}
}

func cannotWait(format string, args ...any) error {
	return &Rejection{http.StatusServiceUnavailable, contract.RejectQueue, fmt.Sprintf(format, args...)}
}

func queueFull(running, waiting int) error {
	return cannotWait("max_queue reached: %d requests running, %d waiting"+retryLater, running, waiting)
}

func tooManyAwaitStart(n int) error {
	return cannotWait(notListening+", and %d requests are waiting for it", n)
}

func shortage(kind guard.Kind) error {
	return &Rejection{http.StatusServiceUnavailable, string(kind), "not enough " + kind.Noun() + " for another request" + retryLater}
}

func timedOut(lacks Cause, timeout Timeout) error {
	switch lacks {
	case Slot:
		return cannotWait("%s of %s exceeded before a slot was free"+retryLater, timeout.Name, timeout.Value)
	case Start:
		return cannotWait(notListening+": %s of %s exceeded", timeout.Name, timeout.Value)
	}
	return shortage(guard.Kind(lacks.String()))
}
