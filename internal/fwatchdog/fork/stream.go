package fork

import (
	"bytes"
	"cmp"
	"errors"
	"net/http"
	"time"
)

const (
	// defaultFirstOutputDelay is how long the first output waits for the exit of a process that has only said why it fails.
	defaultFirstOutputDelay = 5 * time.Millisecond
	// maxDelayedOutputBytes is the block size of stdio. Output of this length is data, and does not wait.
	maxDelayedOutputBytes = 4 << 10
)

// streamOutput sends the output to the client while it arrives, and returns the result of the call. The response begins with
// the first output, or when the process has succeeded without any.
func (c *call) streamOutput() error {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	head, first, err := c.readResponseHead(buf[:])
	switch {
	case errors.Is(err, errNoCGIHeader):
		return cmp.Or(c.finish(), err)
	case err != nil:
		c.kill(err)
		return c.finish()
	case len(first) == 0 && !c.h.CGI:
		if err = c.finish(); err == nil {
			head.send(c.w)
		}
		return err
	case !head.isError() && c.failsImmediately(len(first)):
		output := c.readRemainingOutput(first, buf[:])
		err = c.finish()
		if exit, ok := errors.AsType[*ExitError](err); ok {
			exit.Output = output
		}
		return err
	case c.w.AsyncStderr() != nil && (head.isError() || !head.hasBody() || c.r.Method == http.MethodHead):
		return c.respondAfterExit(head, first, buf[:])
	}
	return c.respondAtOnce(head, first, buf[:])
}

func (c *call) respondAtOnce(head responseHead, first, buf []byte) error {
	if c.beginResponse() {
		head.send(c.w)
		c.copyOutput(head, first, buf)
	}
	return head.filterExitError(c.finish())
}

// respondAfterExit is for a response to an asynchronous call that has no place for a contract.Failure after its head. Only an
// error page that is larger than buf begins earlier.
func (c *call) respondAfterExit(head responseHead, first, buf []byte) error {
	n := copy(buf, first)
	for err := error(nil); err == nil; {
		if !head.isError() {
			n = 0 // there is no body
		} else if n == len(buf) {
			return c.respondAtOnce(head, buf, buf)
		}
		var more int
		more, err = c.readStdout(buf[n:])
		n += more
	}
	if err := head.filterExitError(c.finish()); err != nil {
		return err
	}
	head.send(c.w)
	_, _ = head.bodyWriter(c.w).Write(buf[:n]) // the server notices an error
	return nil
}

// readResponseHead reads until the head of the response is known, and returns the output that has arrived after it.
func (c *call) readResponseHead(buf []byte) (h responseHead, first []byte, err error) {
	for n := 0; ; {
		more, readErr := c.readStdout(buf[n:])
		n += more
		h, err = c.h.parseHead(buf[:n])
		if readErr != nil || n > 0 && !errors.Is(err, errNoCGIHeader) {
			return h, buf[h.size:n], err
		}
	}
}

// failsImmediately reports whether a process that has written n bytes of its body fails within the hold time.
func (c *call) failsImmediately(n int) bool {
	for end := time.Now().Add(cmp.Or(c.h.holdTime, defaultFirstOutputDelay)); n+c.stdout.bufferedBytes() < maxDelayedOutputBytes && time.Now().Before(end); {
		select {
		case <-c.child.Done():
			return c.child.Status().ExitCode() != 0
		case <-time.After(time.Millisecond):
		}
	}
	return false
}

// readRemainingOutput reads the output to its end, and returns a copy of first with as much more as fits into a buffer.
func (c *call) readRemainingOutput(first, buf []byte) []byte {
	output := bytes.Clone(first)
	for {
		n, err := c.readStdout(buf)
		output = append(output, buf[:min(n, len(buf)-len(output))]...)
		if err != nil {
			return output
		}
	}
}

// copyOutput sends the process's stdout to the client, beginning with part, which has been read already. It returns when stdout
// ends. If the client leaves before that, the process is killed, or runs on while its output is dropped.
func (c *call) copyOutput(h responseHead, part, buf []byte) {
	for body := h.bodyWriter(c.w); ; {
		_, err := body.Write(part)
		if err == nil {
			err = c.control.Flush()
		}
		if err != nil && c.outlivesClient() {
			c.continueWithoutClient(translateWriteError(err))
			c.dropOutput(buf)
			return
		}
		if err != nil {
			c.kill(translateWriteError(err))
			return
		}
		n, err := c.readStdout(buf)
		if n == 0 && err != nil {
			return
		}
		part = buf[:n]
	}
}
