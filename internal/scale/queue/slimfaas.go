package queue

import (
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// send makes one attempt. A function from SlimFaas gets it as it would from there: with the headers by which its handler
// recognizes a retry, and through its own redirects.
func (j *job) send(e *fleet.Entry, r *http.Request, rec *storage.Record) Response {
	deliver := func(r *http.Request) Response { return j.q.pods.Deliver(e, r, j.bodyLimit(), j.setHasSlot) }
	spec := &e.Function().Spec
	if !spec.SlimFaas.IsFunction {
		return deliver(r)
	}
	r.Header.Set(contract.HeaderSlimFaasElementID, j.id.CallID()) // a client's own X-Call-Id need not be unique
	r.Header.Set(contract.HeaderSlimFaasTryNumber, strconv.Itoa(rec.Attempts))
	r.Header.Set(contract.HeaderSlimFaasLastTry, strconv.FormatBool(rec.Attempts+1 >= rec.MaxAttempts))
	return followRedirects(r, spec, deliver)
}
