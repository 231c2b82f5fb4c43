package call

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// After a leak, the guard sends one request after the other only while they get responses.
func TestGuardLearnsThatAClientHasLeftUnanswered(t *testing.T) {
	for _, responds := range []bool{false, true} {
		chain := &Chain{Admission: admission.New(admission.Config{}, guard.New(guard.Config{})), Draining: func() bool { return false }}
		c := &Call{ResponseWriter: httptest.NewRecorder(), Request: httptest.NewRequest("GET", "/", nil), chain: chain}
		if responds {
			c.WriteHeader(http.StatusOK)
		}
		func() {
			defer func() { _ = recover() }() // the abort of the connection
			defer c.releaseSlot()
			c.fail(context.Canceled)
		}()
		if c.Ticket.Unanswered == responds {
			t.Errorf("the response has begun: %v, and Unanswered is %v", responds, c.Ticket.Unanswered)
		}
	}
}
