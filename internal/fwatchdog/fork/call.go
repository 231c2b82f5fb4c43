package fork

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/fwatchdog/pause"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// buffer has the default size of a pipe, so that one read empties it.
type buffer [64 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// bodyDrainTimeout is how long the end of a response waits for the rest of a request body that
// the process did not read, so that the client can reuse the connection. After that the
// server discards the rest, or closes the connection.
const bodyDrainTimeout = 500 * time.Millisecond

// expiredDeadline is a deadline that interrupts reads and writes immediately.
var expiredDeadline = time.Unix(1, 0)

// call is a request and its process. Apart from the goroutine of Serve it has at most
// four: watch, streamBodyToStdin or writeBufferedInput, logStderr, and limitUnattendedTime.
type call struct {
	h       *Handler
	w       Response
	r       *http.Request
	control *http.ResponseController

	// The input of the process is body while it arrives, or input, or longInput, or nothing.
	body      io.Reader
	input     []byte
	longInput *requestbody.Buffer
	length    int64 // of the input; -1 if it is unknown
	child     *process.Child
	job       *pause.Job // nil without Handler.Turns
	// stdin is the end that is written to; nil if everything is written.
	stdin          *os.File
	stdout, stderr *outputPipe
	goroutines     sync.WaitGroup // all except streamBodyToStdin and logStderr
	logging        sync.WaitGroup // logStderr
	deadline       time.Time
	leftovers      backgroundOutputState
	// over is closed, with mu locked, when the call has failed or the output is complete.
	over     chan struct{}
	bodyDone chan struct{} // closed when streamBodyToStdin returns; nil without a body

	// responding is set before the first byte of the response is written. The goroutine
	// of Serve reads it without mu, because only that changes it.
	responding bool
	mu         sync.Mutex
	err        error // why the process was killed or its output is not used
	clientErr  error // why the process runs without its client
	// bodyAbandoned is set when the rest of the body is not read any more.
	bodyAbandoned bool
}

func newCall(h *Handler, w Response, r *http.Request) *call {
	return &call{h: h, w: w, r: r, length: r.ContentLength, control: http.NewResponseController(w), over: make(chan struct{})}
}

// setInput makes a body that has arrived the input. The caller closes it after the call.
func (c *call) setInput(body *requestbody.Buffer) {
	c.length = body.Size()
	switch content, short := body.HeapContent(); {
	case !short:
		c.longInput = body
	case c.h.marshalsRequest():
		var b bytes.Buffer
		_ = marshalRequest(&b, c.r.Header, body)
		c.input = b.Bytes()
	default:
		c.input = content
	}
	if c.h.marshalsRequest() {
		c.length = -1
	}
}

// stderrTarget is where the standard error of a process goes.
type stderrTarget int

const (
	stderrDiscard stderrTarget = iota
	stderrToResponse
	stderrToLog
)

func (h *Handler) stderrTarget() stderrTarget {
	if h.Stderr == nil {
		return stderrDiscard
	}
	return stderrToLog
}

// start creates the pipes, the process and the goroutines. If it fails, it releases all
// of them.
func (c *call) start(deadline time.Time, stderr stderrTarget) error {
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	if err := c.r.Context().Err(); err != nil {
		return err
	}
	c.deadline = deadline
	spec := process.Spec{Path: c.h.Command[0], Args: c.h.Command[1:], Env: c.h.environ(c.r)}
	if c.h.CGI {
		spec.Env = c.h.appendCGIEnv(spec.Env, c.r, c.length)
	}
	err := c.openPipes(&spec, stderr)
	if err == nil {
		c.child, err = c.h.Reaper.Start(spec)
	}
	for _, childEnd := range [...]*os.File{spec.Stdin, spec.Stdout, spec.Stderr} {
		if childEnd != nil {
			_ = childEnd.Close() // twice if stdout and stderr are the same
		}
	}
	if err != nil {
		c.closePipes()
		return wrapStartError(err)
	}
	c.job = c.h.Turns.Add(c.child)
	c.startGoroutines(deadline)
	return nil
}

func (c *call) openPipes(spec *process.Spec, stderr stderrTarget) (err error) {
	if c.body != nil || len(c.input) > 0 || c.longInput != nil {
		spec.Stdin, c.stdin, err = os.Pipe()
		if err != nil {
			return err
		}
		if err = c.fillStdin(); err != nil {
			return err
		}
	}
	c.stdout, spec.Stdout, err = newOutputPipe()
	if err != nil {
		return err
	}
	switch stderr {
	case stderrToResponse:
		spec.Stderr = spec.Stdout
	case stderrToLog:
		c.stderr, spec.Stderr, err = newOutputPipe()
	}
	return err
}

func (c *call) closePipes() {
	c.closePipesExceptStderr()
	if c.stderr != nil {
		_ = c.stderr.Close()
	}
}

func (c *call) closePipesExceptStderr() {
	if c.stdin != nil {
		_ = c.stdin.Close()
	}
	if c.stdout != nil {
		_ = c.stdout.Close()
	}
}

// fillStdin writes as much of the input as the pipe can contain. That is usually all of
// it, and saves a goroutine.
func (c *call) fillStdin() error {
	if len(c.input) == 0 {
		return nil
	}
	n, err := writeAvailable(c.stdin, c.input)
	if err != nil {
		return err
	}
	c.input = c.input[n:]
	if len(c.input) == 0 {
		err = c.stdin.Close()
		c.stdin = nil
	}
	return err
}

func (c *call) startGoroutines(deadline time.Time) {
	c.goroutines.Add(1)
	go c.watchDeadlineAndDisconnect(deadline)
	if c.stderr != nil {
		c.logging.Add(1)
		go c.logStderr(c.w.AsyncStderr())
	}
	if len(c.input) > 0 || c.longInput != nil {
		c.goroutines.Go(c.writeBufferedInput)
	}
	if c.body == nil {
		return
	}
	httpserver.SendContinue(c.w) // the output of the process may be faster than the first read
	c.bodyDone = make(chan struct{})
	go c.streamBodyToStdin()
}

// writeBufferedInput writes the buffered input. That fails if the process does not read it.
func (c *call) writeBufferedInput() {
	var err error
	if c.longInput != nil {
		defer c.longInput.Close()
	}
	switch {
	case c.longInput == nil:
		_, err = c.stdin.Write(c.input)
	case c.h.marshalsRequest():
		err = marshalRequest(c.stdin, c.r.Header, c.longInput)
	default:
		_, err = c.longInput.WriteTo(c.stdin)
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		_ = c.stdin.Close()
	}
}

const inspectProcessDelay = 5 * time.Second

// watchDeadlineAndDisconnect stops the call at the deadline, and notices when the client disconnects.
func (c *call) watchDeadlineAndDisconnect(deadline time.Time) {
	defer c.goroutines.Done()
	expired, paused := deadlineChannel(deadline), false
	setPaused := func(now bool) {
		if now != paused {
			paused, expired = now, deadlineChannel(c.w.SetPaused(now))
		}
	}
	var examination *time.Timer
	if c.h.Examine != nil {
		examination = time.AfterFunc(inspectProcessDelay, func() { c.h.Examine(c.child.Pid()) })
		defer examination.Stop()
	}
	var check <-chan time.Time
	if c.h.Refuse != nil {
		ticker := time.NewTicker(c.h.RefuseInterval)
		defer ticker.Stop()
		check = ticker.C
	}
	var reason error
	disconnected := c.r.Context().Done()
	for exited := c.child.Done(); reason == nil; {
		select {
		case <-check:
			reason = c.h.Refuse(c.child.Pid())
		case <-c.job.PausedChanged():
			setPaused(c.job.Paused())
		case <-exited:
			exited = nil
			c.scheduleOutputIdleCheck()
		case <-c.over:
			return
		case <-expired:
			reason = context.DeadlineExceeded
		case <-disconnected:
			disconnected = nil
			if c.outlivesClient() {
				c.continueWithoutClient(c.r.Context().Err())
			} else {
				reason = c.r.Context().Err()
			}
		}
	}
	if examination != nil && examination.Stop() {
		c.h.Examine(c.child.Pid())
	}
	setPaused(false)
	c.killIfRunning(reason)
}

// deadlineChannel returns a channel that receives at the deadline, or never if that is zero.
func deadlineChannel(deadline time.Time) <-chan time.Time {
	if deadline.IsZero() {
		return nil
	}
	return time.After(time.Until(deadline))
}

// killIfRunning is kill for reasons that do not matter once the call is over.
func (c *call) killIfRunning(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isFinished() {
		c.killLocked(reason)
	}
}

func (c *call) isFinished() bool {
	select {
	case <-c.over:
		return true
	default:
		return false
	}
}

// kill begins to stop the process, and makes finish return the reason. If it is called several
// times, the first reason counts, with one exception: the server cancels the context
// before an incomplete body returns its error, and then the error of the body is the reason.
func (c *call) kill(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.killLocked(reason)
}

func (c *call) killLocked(reason error) {
	var bodyError *requestbody.Error
	if c.err == nil || errors.Is(c.err, context.Canceled) && errors.As(reason, &bodyError) {
		c.err = reason
	}
	if c.responding {
		_ = c.control.SetWriteDeadline(expiredDeadline) // interrupts a blocked write to the client
	}
	if !c.isFinished() {
		c.stdout.endAfterBufferedData()
		c.child.Terminate()
		c.job.MarkStopping()
		close(c.over)
	}
}

// streamBodyToStdin sends the body to the process while it arrives, and reads it to the end even
// if the process does not. If the body is incomplete, the process is stopped, and its
// input stays open: it would take the end of its input for the end of the body.
func (c *call) streamBodyToStdin() {
	defer close(c.bodyDone)
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	processReads, total := true, int64(0)
	for {
		n, err := c.body.Read(buf[:])
		total += int64(n)
		if c.h.MaxBody > 0 && c.h.Mode == Streaming && total > c.h.MaxBody {
			err = requestbody.ErrTooLarge
			n = 0
		}
		if n > 0 && processReads {
			_, err := c.stdin.Write(buf[:n])
			processReads = err == nil
		}
		if errors.Is(err, io.EOF) {
			if processReads {
				_ = c.stdin.Close()
			}
			return
		}
		if err != nil {
			c.killForBodyError(requestbody.ConvertReadError(c.r, err))
			return
		}
	}
}

// killForBodyError kills the process because of an incomplete body. If it was killed before, the
// error of the body can be the reason for that, see kill.
func (c *call) killForBodyError(reason error) {
	c.mu.Lock()
	killed := c.err != nil && !c.bodyAbandoned
	c.mu.Unlock()
	if killed {
		c.kill(reason)
		return
	}
	c.killIfRunning(reason)
}

// beginResponse returns false if the process is being killed.
func (c *call) beginResponse() (allowed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.responding = c.err == nil
	return c.responding
}

// readOutput appends the whole output to out. The call fails if that exceeds limit bytes or the free memory.
func (c *call) readOutput(out *requestbody.Buffer, limit int64) {
	for {
		n, err := out.Fill(c.readStdout)
		if n > 0 {
			c.w.RecordProgress()
		}
		if limit > 0 && out.Size() > limit {
			c.kill(ErrResponseTooLarge)
			return
		}
		if _, ok := errors.AsType[*requestbody.MemoryError](err); ok {
			c.kill(fmt.Errorf("%w: %w", ErrResponseTooLarge, err))
		}
		if err != nil {
			return
		}
	}
}

// finish waits until the process has exited or the call has failed, stops the remaining
// processes except for jobs, and returns the result of the call.
func (c *call) finish() error {
	select {
	case <-c.child.Done():
	case <-c.over:
	}
	c.mu.Lock()
	if !c.isFinished() {
		close(c.over)
	}
	if c.err == nil && c.job.Killed() {
		c.err = ErrOutOfMemory
	}
	if c.err == nil && c.child.Interrupted() && !c.h.servesEventStream() {
		c.err = ErrInterrupted // the output may be incomplete, whatever the exit status is
	}
	c.mu.Unlock()
	if c.stdin != nil {
		_ = c.stdin.SetWriteDeadline(c.inputDeadline())
	}
	if c.bodyDone != nil {
		c.stopBodyCopy()
	}
	c.goroutines.Wait()
	c.cleanUp(c.err != nil)
	if c.err != nil {
		return c.err
	}
	if status := c.child.Status(); status.ExitCode() != 0 {
		return &ExitError{Text: status.String(), Code: status.ExitCode()}
	}
	return c.clientErr
}

// stopBodyCopy stops streamBodyToStdin, which may be waiting for the client.
func (c *call) stopBodyCopy() {
	if !c.awaitBodyCopy() {
		c.mu.Lock()
		c.bodyAbandoned = true
		c.mu.Unlock()
		_ = c.control.SetReadDeadline(expiredDeadline)
		<-c.bodyDone
	}
}

// awaitBodyCopy waits for streamBodyToStdin, at most bodyDrainTimeout. If the process was killed because the
// client seemed to have disconnected, it waits too, as the body may return the true
// reason.
func (c *call) awaitBodyCopy() (finished bool) {
	c.mu.Lock()
	err := c.err
	c.mu.Unlock()
	grace := time.Duration(0)
	if err == nil || errors.Is(err, context.Canceled) {
		grace = bodyDrainTimeout
	}
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-c.bodyDone:
		return true
	case <-timer.C:
		return false
	}
}

// logStderr copies the lines of standard error to the log, and to copyTo unless that is nil. It needs no large buffer for
// a process that writes none.
func (c *call) logStderr(copyTo io.Writer) {
	defer c.logging.Done()
	var first [256]byte
	n, _ := c.stderr.Read(first[:])
	if n <= 0 {
		return
	}
	format := prefixLine
	if !c.h.PrefixLogs {
		format = nil
	}
	src := io.MultiReader(bytes.NewReader(first[:n]), c.stderr)
	if copyTo != nil {
		src = io.TeeReader(src, copyTo)
	}
	// An error of the log cannot be logged.
	_ = process.CopyLines(c.h.Stderr, src, c.h.LogBufferSize, format)
}

func prefixLine(dst, line []byte) []byte {
	dst = time.Now().AppendFormat(dst, "2006/01/02 15:04:05 stderr: ")
	dst = append(dst, line...)
	return append(dst, '\n')
}

// writeAvailable writes as much as the pipe can contain, without waiting.
func writeAvailable(pipe *os.File, p []byte) (n int, err error) {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return 0, err
	}
	werr := raw.Write(func(fd uintptr) bool {
		n, err = unix.Write(int(fd), p)
		return !errors.Is(err, unix.EINTR)
	})
	if errors.Is(err, unix.EAGAIN) {
		return 0, nil
	}
	return max(n, 0), errors.Join(err, werr)
}
