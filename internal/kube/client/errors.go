package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/weir-run/weir/internal/base/function"
)

// APIRequest describes a request to the API server in the terms of RBAC.
type APIRequest struct{ Verb, Resource, Namespace string }

func (c APIRequest) isListOrWatch() bool { return c.Verb == "list" || c.Verb == "watch" }

// String returns a text such as "list pods in namespace a".
func (c APIRequest) String() string {
	where := "in namespace " + c.Namespace
	if c.Namespace == AllNamespaces {
		where = "in all namespaces"
	}
	return c.Verb + " " + c.Resource + " " + where
}

// Wrap translates an error of the API server into one of package function.
func (c APIRequest) Wrap(err error) error {
	switch {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w: %s: %w; %s", function.ErrForbidden, c, err, c.remedy())
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("%w: %s: %w; the API server does not accept the token or certificate, which may have expired", function.ErrForbidden, c, err)
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%w: %s: %w", function.ErrNotFound, c, err)
	case apierrors.IsConflict(err):
		return fmt.Errorf("%w: %s: %w", function.ErrConflict, c, err)
	case apierrors.IsInvalid(err), apierrors.IsBadRequest(err):
		return fmt.Errorf("%s: %w", c, err)
	}
	return fmt.Errorf("%w: %s: %w", function.ErrUnavailable, c, err)
}

// userError is an error of package function with a text of its own, which the user reads.
type userError struct {
	kind error
	text string
}

func (e *userError) Error() string { return e.text }

func (e *userError) Unwrap() error { return e.kind }

// UserErrorf returns an error that has only the formatted text, and wraps kind, an error of package function.
func UserErrorf(kind error, format string, args ...any) error {
	return &userError{kind, fmt.Sprintf(format, args...)}
}

// WrapDeployError translates an error of a request that needs the chart's value deploy.enabled.
func (c APIRequest) WrapDeployError(err error) error {
	switch {
	case apierrors.IsForbidden(err) && strings.Contains(err.Error(), " cannot "): // the others are quotas and the like
		return UserErrorf(function.ErrForbidden, "weir may not %s: set the value deploy.enabled=true of weir's chart: %v", c, err)
	case apierrors.IsForbidden(err):
		return UserErrorf(function.ErrForbidden, "%s: %v", c, err)
	case apierrors.IsInvalid(err), apierrors.IsBadRequest(err), apierrors.IsRequestEntityTooLargeError(err):
		return UserErrorf(function.ErrInvalid, "%s: %v", c, err)
	}
	return c.Wrap(err)
}

func (c APIRequest) remedy() string {
	kind := "Role in namespace " + c.Namespace
	if c.Namespace == AllNamespaces {
		kind = "ClusterRole"
	}
	return fmt.Sprintf("give weir's service account a %s that may %s %s, as weir's chart does", kind, c.Verb, c.Resource)
}

// ErrorLog logs each problem once, even if many requests fail because of it, and once more
// when it is resolved.
type ErrorLog struct {
	log      *slog.Logger
	mu       sync.Mutex
	problems map[string]*failureState
}

type failureState struct {
	since    time.Time // the first failure since the last success
	logged   bool
	loggedAt time.Time
}

const (
	// apiServerUnreachableKey is the problem that the API server cannot be reached.
	apiServerUnreachableKey = "api server"
	// relogInterval is the minimum time between two log lines about a problem
	// that comes and goes.
	relogInterval = time.Minute
	// ForbiddenGracePeriod is how long requests must be denied before weir acts on it: an
	// API server that has just started denies everything until it has read its
	// roles.
	ForbiddenGracePeriod = 2 * time.Second
)

// NewErrorLog returns an ErrorLog that writes to log.
func NewErrorLog(log *slog.Logger) *ErrorLog {
	return &ErrorLog{log: log, problems: map[string]*failureState{}}
}

// Observe records the outcome of a request. It returns true if weir lacks the
// permission for it.
func (l *ErrorLog) Observe(call APIRequest, err error) (denied bool) {
	if errors.Is(err, context.Canceled) || errors.Is(err, function.ErrExpired) {
		return false
	}
	gone := apierrors.IsNotFound(err) && !call.isListOrWatch() // the object was deleted
	isResponse := err == nil || gone || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) ||
		apierrors.IsResourceExpired(err) || apierrors.IsGone(err)
	isDenied := !isResponse && (apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) || apierrors.IsNotFound(err))
	if !isResponse && !isDenied {
		l.RecordFailure(apiServerUnreachableKey, 0, "API server unavailable; functions keep their last known state", call.Wrap(err))
		return false
	}
	l.recordSuccess(apiServerUnreachableKey, "API server available again")
	if isDenied {
		return l.RecordFailure(call.String(), ForbiddenGracePeriod, "permission denied by the API server; continuing without it", call.Wrap(err))
	}
	if err == nil {
		l.recordSuccess(call.String(), "permission granted: "+call.String())
	}
	return false
}

// RecordFailure records a failure, and logs it after it has lasted for delay. It returns whether it has
// lasted that long.
func (l *ErrorLog) RecordFailure(key string, delay time.Duration, message string, err error) (outlastedDelay bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, now := l.problems[key], time.Now()
	if p == nil {
		p = &failureState{}
		l.problems[key] = p
	}
	if p.since.IsZero() {
		p.since = now
	}
	persistent := now.Sub(p.since) >= delay
	if persistent && !p.logged && (p.loggedAt.IsZero() || now.Sub(p.loggedAt) >= relogInterval) {
		p.logged, p.loggedAt = true, now
		l.log.Warn(message, "error", err)
	}
	return persistent
}

// recordSuccess records a success, and logs it if the failure was logged.
func (l *ErrorLog) recordSuccess(key, message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.problems[key]
	if p == nil {
		return
	}
	if p.logged {
		l.log.Info(message)
	}
	p.since, p.logged = time.Time{}, false
	if time.Since(p.loggedAt) >= relogInterval {
		delete(l.problems, key)
	}
}
