package dispatch

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Reason is why a request got no slot. Its values are labels of a metric.
type Reason string

// Reasons of an Error.
const (
	ReasonShuttingDown         Reason = "stopping"      // the Registry was closed
	ReasonDeleted              Reason = "gone"          // the function was deleted
	ReasonStopped              Reason = "stopped"       // its owner has stopped the function or a dependency
	ReasonTooManyWaiting       Reason = "hold_requests" // too many requests wait
	ReasonBodyBufferFull       Reason = "hold_bytes"    // their bodies need too much memory
	ReasonNotWoken             Reason = "not_woken"     // the provider did not add a replica in time
	ReasonNotStarted           Reason = "not_started"   // no pod started in time, or none can
	ReasonDependencyNotStarted Reason = "dependency"    // a dependency did not start in time, or cannot
	ReasonNoFreeSlot           Reason = "full"          // no slot became free in time
	ReasonNoCapacity           Reason = "room"          // other functions have the memory, the replicas or the turn
	ReasonNoAsyncQuota         Reason = "share"         // another gateway should send the asynchronous call
)

// Error is why a request got no slot. Clients may see its text.
type Error struct {
	Reason Reason
	Text   string
}

func (e *Error) Error() string { return e.Text }

func functionError(ref function.Ref, reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Text: "function " + ref.String() + ": " + fmt.Sprintf(format, args...)}
}

var errShuttingDown = &Error{Reason: ReasonShuttingDown, Text: "weir is shutting down; send the request again"}

func deletedError(ref function.Ref) *Error {
	return &Error{Reason: ReasonDeleted, Text: "function " + ref.String() + " was deleted while the request was waiting"}
}

// StoppedError is the error of a request to a function that its owner has stopped.
func StoppedError(ref function.Ref) *Error {
	return functionError(ref, ReasonStopped, "it was stopped by its owner (weir/stopped)")
}

// triedPortText names the port of a pod for an error, without its address. It returns "" if no pod has one.
func triedPortText(e *fleet.Entry) string {
	for _, p := range e.Function().Pods {
		if _, port, err := net.SplitHostPort(p.Addr); err == nil && !p.Stopping {
			return "; weir tried port " + port
		}
	}
	return ""
}

// providerErrors are the kinds of errors that have different remedies.
var providerErrors = []error{function.ErrForbidden, function.ErrUnavailable, function.ErrNotFound, function.ErrConflict, function.ErrNoCapacity, function.ErrNotScalable, function.ErrOldPodsRunning}

func sameProviderError(a, b error) bool {
	if a == nil || b == nil {
		return a == b
	}
	for _, kind := range providerErrors {
		if errors.Is(a, kind) != errors.Is(b, kind) {
			return false
		}
	}
	return true
}

// remedy returns what to do about a provider's error.
func remedy(err error) string {
	switch {
	case errors.Is(err, function.ErrForbidden):
		return "give weir the permission to scale it"
	case errors.Is(err, function.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return "weir keeps trying; check that the provider is running"
	case errors.Is(err, function.ErrNotFound):
		return "it was just deleted"
	case errors.Is(err, function.ErrNoCapacity):
		return "weir keeps trying; stop other functions or lower their max"
	case errors.Is(err, function.ErrNotScalable):
		return "start it where it runs"
	case errors.Is(err, function.ErrOldPodsRunning):
		return "it starts afterwards; if that takes too long, find out why the pod does not stop"
	}
	return "weir keeps trying; see its log"
}

// publicReason describes a provider's error to clients, without its text, which
// may contain addresses and user names.
func publicReason(err error) string {
	for _, kind := range providerErrors {
		if errors.Is(err, kind) {
			return kind.Error()
		}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "the provider does not respond"
	}
	return "the provider failed"
}
