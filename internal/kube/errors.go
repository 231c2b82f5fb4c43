package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/weir-run/weir/internal/base/function"
)

// apiCall describes a request to the API server in the terms of RBAC.
type apiCall struct{ verb, resource, namespace string }

func (c apiCall) isListOrWatch() bool { return c.verb == "list" || c.verb == "watch" }

func (c apiCall) String() string {
	where := "in namespace " + c.namespace
	if c.namespace == allNamespaces {
		where = "in all namespaces"
	}
	return c.verb + " " + c.resource + " " + where
}

// wrap translates an error of the API server into one of package function.
func (c apiCall) wrap(err error) error {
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

func (c apiCall) remedy() string {
	kind := "Role in namespace " + c.namespace
	if c.namespace == allNamespaces {
		kind = "ClusterRole"
	}
	return fmt.Sprintf("give weir's service account a %s that may %s %s, as weir's chart does", kind, c.verb, c.resource)
}

// errorLog logs each problem once, even if many requests fail because of it, and once more
// when it is resolved.
type errorLog struct {
	log      *slog.Logger
	mu       sync.Mutex
	problems map[string]*problem
}

type problem struct {
	since    time.Time // the first failure since the last success
	logged   bool
	loggedAt time.Time
}

const (
	// apiServerKey is the problem that the API server cannot be reached.
	apiServerKey = "api server"
	// relogInterval is the minimum time between two log lines about a problem
	// that comes and goes.
	relogInterval = time.Minute
	// denialDelay is how long requests must be denied before weir acts on it: an
	// API server that has just started denies everything until it has read its
	// roles.
	denialDelay = 2 * time.Second
)

func newErrorLog(log *slog.Logger) *errorLog {
	return &errorLog{log: log, problems: map[string]*problem{}}
}

// observe records the outcome of a request. It returns true if weir lacks the
// permission for it.
func (l *errorLog) observe(call apiCall, err error) (denied bool) {
	if errors.Is(err, context.Canceled) {
		return false
	}
	gone := apierrors.IsNotFound(err) && !call.isListOrWatch() // the object was deleted
	isResponse := err == nil || gone || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) ||
		apierrors.IsResourceExpired(err) || apierrors.IsGone(err)
	isDenied := !isResponse && (apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) || apierrors.IsNotFound(err))
	if !isResponse && !isDenied {
		l.fail(apiServerKey, 0, "API server unavailable; functions keep their last known state", call.wrap(err))
		return false
	}
	l.resolve(apiServerKey, "API server available again")
	if isDenied {
		return l.fail(call.String(), denialDelay, "permission denied by the API server; continuing without it", call.wrap(err))
	}
	if err == nil {
		l.resolve(call.String(), "permission granted: "+call.String())
	}
	return false
}

// fail records a failure, and logs it after it has lasted for delay. It returns whether it has
// lasted that long.
func (l *errorLog) fail(key string, delay time.Duration, message string, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, now := l.problems[key], time.Now()
	if p == nil {
		p = &problem{}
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

// resolve records a success, and logs it if the failure was logged.
func (l *errorLog) resolve(key, message string) {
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
