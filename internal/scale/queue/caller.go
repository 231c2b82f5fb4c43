package queue

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// A callback to a function with weir/keys is accepted only if the client of the original call had one of its keys. The
// client's identity is therefore passed along a chain of callbacks, in headers that are stored but never sent.
const (
	headerCaller = "X-Weir-Caller"
	// headerUnchecked marks a call from a callback whose function did not exist yet.
	headerUnchecked = "X-Weir-Unchecked"
)

const reasonNoKey = "the caller who asked for the callback has no key of this function (weir/keys)"

// SetCaller records who has sent the call. It must be called for every call from a client, because it also removes forged
// headers.
func (m *Message) SetCaller(c function.Caller) {
	removeCaller(m.Header)
	if len(c) > 0 {
		m.Header[headerCaller] = c
	}
}

func (m *Message) caller() function.Caller { return m.Header[headerCaller] }

func removeCaller(h http.Header) {
	delete(h, headerCaller)
	delete(h, headerUnchecked)
}

// admitCallback checks the call that a callback becomes, or marks it for a check before it runs.
func (c *callbackSender) admitCallback(m *Message) (admitted bool) {
	e := c.q.cfg.Fleet.Get(m.Function)
	if e == nil {
		m.Header.Set(headerUnchecked, "true")
		return true
	}
	return e.Function().Spec.Access.Admits(m.caller())
}

// refuseUnchecked ends a call with headerUnchecked if its caller has no key of the function. The call becomes a dead
// letter, so that the owner can resend it.
func (j *job) refuseUnchecked(access *function.Access) (r jobDecision, refused bool) {
	if j.m.Header[headerUnchecked] == nil || j.m.Resent != (ID{}) || access.Admits(j.m.caller()) {
		return r, false
	}
	rec := *j.record()
	rec.State, rec.Reason, rec.Next, rec.Ended = StateFailed, withCause(reasonRefused, reasonNoKey), time.Time{}, time.Now()
	return jobDecision{action: actionDeadLetter, rec: &rec}, true
}

// hideKeys removes what may be a key from the header of a dead letter. A deleted function may have had keys, and so may the
// receiver of a callback, for which the caller was stored.
func (in *Inspector) hideKeys(m *Message) {
	e := in.fleet.Get(m.Function)
	mayHaveKey := e == nil || e.Function().Spec.Access.NeedsKey || len(m.caller()) > 0
	removeCaller(m.Header)
	for _, name := range []string{"Authorization", contract.HeaderAPIKey} {
		if values := m.Header.Values(name); len(values) > 0 && (mayHaveKey || slices.ContainsFunc(values, in.containsKey)) {
			m.Header.Set(name, function.HiddenValue)
		}
	}
}

// containsKey reports whether a header's value has a key of any function, or one that weir has made.
func (in *Inspector) containsKey(value string) bool {
	key := function.KeyIn(value)
	hash := function.HashKey(key)
	for e := range in.fleet.All() {
		if e.Function().Spec.Access.Lists(hash) {
			return true
		}
	}
	return strings.Contains(key, function.KeyPrefix) || strings.Contains(value, function.KeyPrefix)
}
