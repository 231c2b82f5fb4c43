package call

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/stream"
)

// A Call is a ResponseWriter that records the status and the length of the response. From responses of the handler,
// it removes the headers that mark fwatchdog's own.

// ResponseStarted reports whether the client may have received a part of the response. It is valid until fail sets Status.
func (c *Call) ResponseStarted() bool { return c.Status != 0 }

// Unwrap makes http.ResponseController work.
func (c *Call) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *Call) WriteHeader(status int) {
	if c.ResponseStarted() {
		return
	}
	h := c.Header()
	if c.fromHandler {
		delete(h, contract.HeaderReject)
		delete(h, contract.HeaderInterrupted)
		delete(h, contract.HeaderInternalResponse)
		delete(h, contract.HeaderTimeoutExceeded)
		delete(h, contract.HeaderSlotHeld)
		delete(h, contract.HeaderDeadline)
		delete(h, contract.HeaderFailure)
		c.recordResponseStart(status)
		if c.clock != nil && status >= 200 {
			c.clock.beginResponse(h)
			c.forgetDepartures()
			c.chain.Unanswered.Departures.RecordOutput()
		}
		c.RecordProgress()
	}
	if status >= 100 && status < 200 && status != http.StatusSwitchingProtocols {
		c.ResponseWriter.WriteHeader(status)
		return
	}
	if c.chain.Draining() && status != http.StatusSwitchingProtocols {
		h["Connection"] = connectionClose
	}
	if c.Ticket.Waits.For(admission.CauseSlot) > 0 && status != http.StatusSwitchingProtocols {
		c.askClientToReconnect()
	}
	if status >= http.StatusInternalServerError && c.Ticket.AsyncTime > 0 && c.chain.AsyncCalls.interrupted.Load() {
		h.Set(contract.HeaderInterrupted, contract.RejectDraining)
	}
	if status >= http.StatusBadRequest && c.report != nil {
		h.Set(contract.HeaderFailure, c.report.encode(c, status))
	}
	if c.clock != nil {
		c.markStream(stream.KindOf(c.Request, status, h))
	}
	c.addServerTiming()
	c.Status = status
	c.ResponseWriter.WriteHeader(status)
}

func (c *Call) Write(p []byte) (int, error) {
	if c.Status == 0 {
		c.WriteHeader(http.StatusOK)
	}
	if c.kind >= stream.Endless { // no longer awaited, but it may be what keeps the only worker busy
		c.chain.Unanswered.Departures.RecordOutput()
	}
	c.beginWrite()
	n, err := c.ResponseWriter.Write(p)
	c.recordWrite(err)
	c.Bytes += int64(n)
	return n, err
}

// ReadFrom lets the server send files with sendfile.
func (c *Call) ReadFrom(src io.Reader) (int64, error) {
	if c.Status == 0 {
		c.WriteHeader(http.StatusOK)
	}
	c.beginWrite()
	n, err := io.Copy(c.ResponseWriter, src)
	c.recordWrite(err)
	c.Bytes += n
	return n, err
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (c *Call) FlushError() error {
	if c.Status == 0 {
		c.WriteHeader(http.StatusOK)
	}
	c.beginWrite()
	err := http.NewResponseController(c.ResponseWriter).Flush()
	c.recordWrite(err)
	return err
}

// recordWrite is called with the result of a write to the client.
func (c *Call) recordWrite(err error) {
	c.endWrite()
	if err != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		c.writeTimedOut = true
	}
}

func (c *Call) Flush() { _ = c.FlushError() }

// Hijack implements http.Hijacker. The request keeps its slot until the handler
// returns.
func (c *Call) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(c.ResponseWriter).Hijack()
	if err == nil {
		c.upgraded = true
		c.chain.Upgraded.Add(1)
		c.addServerTiming()
		c.forgetDepartures()
		c.markStream(stream.Endless)
		c.recordResponseStart(http.StatusSwitchingProtocols)
		c.beginWrite()
		if c.Status == 0 {
			c.Status = http.StatusSwitchingProtocols
		}
	}
	return conn, rw, err
}

// markStream counts the request as a stream, if it is one, until its slot is free.
func (c *Call) markStream(kind stream.Kind) {
	if kind <= c.kind {
		return
	}
	c.chain.Streams.Set(&c.kind, kind)
	if kind < stream.Endless {
		return
	}
	c.endAwaited()
	if c.fromHandler {
		c.chain.Admission.MarkLongLived(&c.Ticket)
	}
}

func (c *Call) recordResponseStart(status int) {
	if c.chain.Responds != nil {
		c.chain.Responds(c.Request, status)
	}
}

// addServerTiming adds the waits to the header of the response, after the handler's own entries.
func (c *Call) addServerTiming() {
	for cause, d := range c.Ticket.Waits.All {
		h := c.Header()
		h[contract.HeaderServerTiming] = append(slices.Clip(h[contract.HeaderServerTiming]), contract.ServerTiming("fwatchdog", cause.String(), d))
	}
}
