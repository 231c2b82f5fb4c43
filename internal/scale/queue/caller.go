package queue

import (
	"errors"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var (
	// ErrCallbackNeedsKey means that a callback goes to a function with weir/keys, and the caller has none of them.
	ErrCallbackNeedsKey = errors.New("the caller who asked for the callback has no key of this function (weir/keys)")
	// ErrCallbackIsPrivate means that a stranger's callback goes to one of weir's functions.
	ErrCallbackIsPrivate = errors.New("the callback goes to a function, which is private: from a public address or through a proxy, that needs a key or weir's password. " +
		"To let everybody use the functions' public paths, add the callback's host to WEIR_CALLBACK_ALLOW")
)

// checkAccess returns why a caller's callback to a host of weir may not become a call of a raw path and query, or nil. A proxy
// may publish only some functions, so all count as a private network.
func (c *callbackSender) checkAccess(access *function.Access, caller function.Caller, host, target string) error {
	isUnknown := caller.IsStranger() && !access.Knows(caller)
	switch {
	case !access.Admits(caller):
		return ErrCallbackNeedsKey
	case isUnknown && !c.client.Allows(host), access.HidesPath(caller, target):
		return ErrCallbackIsPrivate
	}
	return nil
}

// checkReceiver is checkAccess for a function that may not exist yet. Only a key that it will list can then help a stranger.
func (c *callbackSender) checkReceiver(e *fleet.Entry, caller function.Caller, host, target string) error {
	switch {
	case e != nil:
		return c.checkAccess(&e.Function().Spec.Access, caller, host, target)
	case caller.HasCredentials():
		return nil
	}
	return c.checkAccess(&function.Access{}, caller, host, target)
}

// admitCallback checks the call that a callback becomes. If its function is missing, it marks it for another check before it runs.
func (c *callbackSender) admitCallback(m *storage.Message) error {
	e := c.q.cfg.Fleet.Get(m.Function)
	if e == nil {
		m.Header.Set(storage.HeaderUnchecked, "true")
	}
	return c.checkReceiver(e, m.Caller(), m.Host, m.Path)
}

// refuseUnchecked ends a call with storage.HeaderUnchecked if its caller may not use the function. The call becomes a dead
// letter, so that the owner can resend it.
func (j *job) refuseUnchecked(access *function.Access) (r jobDecision, refused bool) {
	if j.m.Header[storage.HeaderUnchecked] == nil || j.m.Resent != (storage.ID{}) {
		return r, false
	}
	err := j.q.callbacks.checkAccess(access, j.m.Caller(), j.m.Host, j.m.Path)
	if err == nil {
		return r, false
	}
	rec := *j.record()
	rec.State, rec.Reason, rec.Next, rec.Ended = storage.StateFailed, withCause(reasonRefused, err.Error()), time.Time{}, time.Now()
	return jobDecision{action: actionDeadLetter, rec: &rec}, true
}

// hideCredentials removes the logins from the header of a dead letter that is shown. The call that a callback has become has the
// cookies of a response.
func hideCredentials(h http.Header) {
	storage.RemoveCaller(h)
	for _, name := range []string{"Authorization", contract.HeaderAPIKey, "Cookie", "Set-Cookie"} {
		if h[name] != nil {
			h.Set(name, function.HiddenValue)
		}
	}
}
