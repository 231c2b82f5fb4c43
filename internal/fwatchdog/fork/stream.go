package fork

import (
	"bytes"
	"cmp"
	"errors"
	"time"
)

const (
	// defaultFirstOutputDelay is how long the first output waits for the exit of a process that has only said why it fails.
	defaultFirstOutputDelay = 5 * time.Millisecond
	// maxDelayedOutput is the block size of stdio. Output of this length is data, and does not wait.
	maxDelayedOutput = 4 << 10
)

// stream sends the output to the client while it arrives, and returns the result of the call. The response begins with
// the first output, or when the process has succeeded without any.
func (c *call) stream() error {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	head, first, err := c.readStart(buf[:])
	switch {
	case errors.Is(err, errNoHead):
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
		output := c.readRest(first, buf[:])
		err = c.finish()
		if exit, ok := errors.AsType[*ExitError](err); ok {
			exit.Output = output
		}
		return err
	}
	if c.beginResponse() {
		head.send(c.w)
		c.copyOutput(head, first, buf[:])
	}
	return head.result(c.finish())
}

// readStart reads until the head of the response is known, and returns the output that has arrived after it.
func (c *call) readStart(buf []byte) (h responseHead, first []byte, err error) {
	for n := 0; ; {
		more, readErr := c.read(buf[n:])
		n += more
		h, err = c.h.parseHead(buf[:n])
		if readErr != nil || n > 0 && !errors.Is(err, errNoHead) {
			return h, buf[h.size:n], err
		}
	}
}

// failsImmediately reports whether a process that has written n bytes of its body fails within the hold time.
func (c *call) failsImmediately(n int) bool {
	for end := time.Now().Add(cmp.Or(c.h.holdTime, defaultFirstOutputDelay)); n+c.stdout.available() < maxDelayedOutput && time.Now().Before(end); {
		select {
		case <-c.child.Done():
			return c.child.Status().ExitCode() != 0
		case <-time.After(time.Millisecond):
		}
	}
	return false
}

// readRest reads the output to its end, and returns a copy of first with as much more as fits into a buffer.
func (c *call) readRest(first, buf []byte) []byte {
	output := bytes.Clone(first)
	for {
		n, err := c.read(buf)
		output = append(output, buf[:min(n, len(buf)-len(output))]...)
		if err != nil {
			return output
		}
	}
}

// copyOutput sends part and the further output to the client, until that ends or the client disconnects.
func (c *call) copyOutput(h responseHead, part, buf []byte) {
	for body := h.body(c.w); ; {
		_, err := body.Write(part)
		if err == nil {
			err = c.control.Flush()
		}
		if err != nil {
			c.kill(writeError(err))
			return
		}
		n, err := c.read(buf)
		if n == 0 && err != nil {
			return
		}
		part = buf[:n]
	}
}
