package gateway

import (
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/queue"
)

// The gateway's side of contract.Failure.

// setStderrTokenHeader sends the token only together with contract.HeaderAsyncTimeout, for which fwatchdog removes it.
func (inv *invocation) setStderrTokenHeader() {
	if !inv.isAsync() {
		return
	}
	token := ""
	if inv.g.cfg.AsyncMaxTime > 0 && (inv.request.Watchdog || inv.request.MaybeWatchdog) {
		token = inv.waiter.Pod().Info().StderrToken
	}
	inv.request.Header.Set(contract.HeaderStderrToken, token)
}

// consumeFailureHeader removes the Failure from the header of a response, which a callback passes on.
func consumeFailureHeader(h http.Header) contract.Failure {
	f, _ := contract.DecodeFailure(h.Get(contract.HeaderFailure))
	h.Del(contract.HeaderFailure)
	return f
}

// findLateFailure looks for a Failure at the end of an aborted response. With one, the attempt has its result, and the pod is intact.
func (inv *invocation) findLateFailure() (found bool) {
	rec, isCall := inv.w.(*responseRecorder)
	if !isCall {
		return false
	}
	f, size, found := contract.FailureAtEnd(rec.end.Bytes())
	if found {
		inv.status, rec.lateFailure, rec.size = f.Status, &f, rec.size-int64(size)
	}
	return found
}

// applyLateFailure makes a the response that fwatchdog sends for a process that fails at once: the cause, and then the output.
func applyLateFailure(a *queue.Response, rec *responseRecorder) {
	f, output := *rec.lateFailure, rec.size
	body := append([]byte(f.Text+"\n"), rec.body[:min(int64(len(rec.body)), output)]...)
	a.Failure, a.Status, a.Body, a.Size = f, f.Status, body[:min(int64(len(body)), rec.limit)], int64(len(f.Text))+1+output
	a.FailedLate = true
	a.Header = http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	if f.Status == http.StatusGatewayTimeout {
		a.Header.Set(contract.HeaderTimeoutExceeded, f.Text)
	}
}
