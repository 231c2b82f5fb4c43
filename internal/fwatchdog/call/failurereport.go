package call

import (
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/base/tail"
)

// stderrTailSize reaches back to the message above a stack trace of 1,024 frames, which is Java's limit.
const stderrTailSize = 128 << 10

// failureReport makes the contract.Failure of an asynchronous call that has its own process.
type failureReport struct {
	stderr   tail.Buffer
	hasToken bool
}

// newFailureReport returns nil in the other modes. It removes the token from r.
func newFailureReport(ch *Chain, r *http.Request) *failureReport {
	token := r.Header.Get(contract.HeaderStderrToken)
	delete(r.Header, contract.HeaderStderrToken)
	if ch.Mode != ModeFork && ch.Mode != ModeClassic {
		return nil
	}
	return &failureReport{
		stderr:   tail.Buffer{Size: stderrTailSize},
		hasToken: token != "" && subtle.ConstantTimeCompare([]byte(token), []byte(ch.AsyncCalls.StderrToken)) == 1,
	}
}

// AsyncStderr implements fork.Response.
func (c *Call) AsyncStderr() io.Writer {
	if c.report == nil {
		return nil
	}
	return &c.report.stderr
}

func (r *failureReport) stderrText() string {
	end := r.stderr.String()
	if len(end) == stderrTailSize { // the first line may begin inside a secret
		_, rest, _ := strings.Cut(end, "\n")
		if len(rest) < stderrTailSize/2 {
			return mask.OutputEnd(end, contract.MaxStderr)
		}
		end = rest
	}
	return mask.Output(end, contract.MaxStderr)
}

// encode returns the Failure of c, and logs the standard error if weir is to read it there.
func (r *failureReport) encode(c *Call, status int) string {
	f := contract.Failure{Status: status, Text: fmt.Sprintf("%.300s", c.Reason)}
	switch stderr := r.stderrText(); {
	case r.hasToken:
		f.Stderr = []byte(stderr)
	case stderr != "" && c.chain.AsyncCalls.InPod:
		f.LogID = rand.Text()
		c.chain.Errorf("attempt %s%s%q", f.LogID, contract.StderrLogText, stderr)
	}
	return f.Encode()
}

// appendTo adds the Failure to a response that is about to be aborted. It does not after the stop signal, because weir then
// repeats the call without counting the attempt.
func (r *failureReport) appendTo(c *Call, status int) {
	if r == nil || status == contract.StatusClientClosed || c.chain.AsyncCalls.interrupted.Load() {
		return
	}
	_ = http.NewResponseController(c).SetWriteDeadline(time.Now().Add(TimeoutResponseGrace))
	_, _ = io.WriteString(c, contract.FailureMark+r.encode(c, status))
	c.Flush()
}
