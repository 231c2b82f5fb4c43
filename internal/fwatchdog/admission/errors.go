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
	ErrHandlerExited = &Rejection{http.StatusBadGateway, contract.RejectHandlerDown, "the handler exited before a slot was free"}
	// ErrAsleep is the error of a probe while the handler sleeps.
	ErrAsleep = errors.New("the handler sleeps")

	errRestarting = &Rejection{http.StatusServiceUnavailable, contract.RejectRestart, "the handler is being started again" + retryLaterText}
	errNeedsBody  = errors.New("the body has not arrived")
)

const (
	retryLaterText   = "; retry later or on another pod"
	notListeningText = "the handler does not accept connections yet"
)

// limitReachedError has the text of OpenFaaS.
func limitReachedError(limit int) error {
	return &Rejection{http.StatusTooManyRequests, contract.RejectInflight, "Concurrent request limit exceeded. Max concurrent requests: " + strconv.Itoa(limit)}
}

func cannotWaitError(format string, args ...any) error {
	return &Rejection{http.StatusServiceUnavailable, contract.RejectQueue, fmt.Sprintf(format, args...)}
}

func queueFullError(running, waiting int) error {
	return cannotWaitError("max_queue reached: %d requests running, %d waiting"+retryLaterText, running, waiting)
}

func tooManyStartWaitersError(n int) error {
	return cannotWaitError(notListeningText+", and %d requests are waiting for it", n)
}

func resourceShortageError(kind guard.ResourceKind) error {
	return &Rejection{http.StatusServiceUnavailable, string(kind), "not enough " + kind.DisplayName() + " for another request" + retryLaterText}
}

func waitTimeoutError(lacks WaitCause, timeout WaitTimeout) error {
	switch lacks {
	case CauseSlot:
		return cannotWaitError("%s of %s exceeded before a slot was free"+retryLaterText, timeout.Name, timeout.Value)
	case CauseStart:
		return cannotWaitError(notListeningText+": %s of %s exceeded", timeout.Name, timeout.Value)
	}
	return resourceShortageError(guard.ResourceKind(lacks.String()))
}
