package gateway

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/proxy"
)

// This file recognizes the 429 of faas-middleware's concurrency limiter, which OpenFaaS's watchdogs use.
// No handler has received such a request, so it can be sent again. Every other 429 is a response.

const (
	// limiterRejectionPrefix is the body, up to the limit and a newline.
	limiterRejectionPrefix = "Concurrent request limit exceeded. Max concurrent requests: "
	// maxLimiterBody allows for the digits of any limit.
	maxLimiterBody = len(limiterRejectionPrefix) + 21
)

// isLimiterHeader reports whether a 429 has the header of the limiter. A handler may pass on the rejection
// of a function that it has called. But of-watchdog adds a duration to the responses of its handler, and
// fwatchdog a reason to its rejections.
func isLimiterHeader(h proxy.ResponseHeader) bool {
	length, err := strconv.Atoi(h.Get("Content-Length"))
	return err == nil && length > len(limiterRejectionPrefix) && length <= maxLimiterBody &&
		h.GetUnfiltered(contract.HeaderInternalResponse) == contract.InternalHeaderMiddleware &&
		h.GetUnfiltered(contract.HeaderDuration) == "" && h.GetUnfiltered(contract.HeaderReject) == ""
}

// checkLimiterResponse reads the pod's limit from a response with the limiter's header, and returns the
// error of the attempt. If the body is not the limiter's, the client gets the response, and the error is nil.
func (inv *invocation) checkLimiterResponse(err error) error {
	failed, ok := errors.AsType[*proxy.AttemptError](err)
	if !ok || failed.Stage != proxy.StageRejected || inv.r.Method == http.MethodHead {
		return err
	}
	body := string(failed.Response.Body)
	if length, _ := strconv.Atoi(failed.Response.Header().Get("Content-Length")); len(body) != length {
		return &proxy.AttemptError{Stage: proxy.StageSent, Final: failed.Final, Repeated: failed.Repeated, Err: io.ErrUnexpectedEOF}
	}
	number, hasText := strings.CutPrefix(body, limiterRejectionPrefix)
	limit, invalid := strconv.Atoi(strings.TrimSuffix(number, "\n"))
	if !hasText || invalid != nil || limit < 1 {
		inv.request.WriteResponse(failed.Response)
		return nil
	}
	inv.waiter.Pod().RecordLearnedLimit(limit)
	return err
}
