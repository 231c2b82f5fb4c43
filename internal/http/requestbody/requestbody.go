// Package requestbody reads the body of a request and describes its errors. Its Buffer keeps the body of
// a request or a response within the free memory.
package requestbody

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"

	"github.com/weir-run/weir/internal/base/contract"
)

// ErrTooLarge is wrapped by the Error of a body that exceeds its maximum size.
var ErrTooLarge error = tooLargeError{}

type tooLargeError struct{}

func (tooLargeError) Error() string { return "larger than " + contract.SettingName("max_body") }

// Error means that the client has not sent a valid request body, or that there is no room for it.
type Error struct {
	// Status is the HTTP status to respond with: 400, 408, 413 or 503.
	Status int
	Err    error
}

func (e *Error) Error() string { return fmt.Sprintf("request body: %v", e.Err) }
func (e *Error) Unwrap() error { return e.Err }

// ConvertReadError converts an error that r.Body.Read returned: to context.Canceled if the
// client has disconnected, otherwise to an *Error. err must not be nil or io.EOF.
func ConvertReadError(r *http.Request, err error) error {
	var (
		converted *Error
		tooLarge  *http.MaxBytesError
		memory    *MemoryError
		timeout   net.Error
	)
	switch {
	case errors.As(err, &converted):
		return err
	case errors.As(err, &memory):
		if memory.Crowded {
			return &Error{Status: http.StatusServiceUnavailable, Err: err}
		}
		return &Error{Status: http.StatusRequestEntityTooLarge, Err: err}
	case errors.As(err, &tooLarge), errors.Is(err, ErrTooLarge):
		return &Error{Status: http.StatusRequestEntityTooLarge, Err: ErrTooLarge}
	case errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return &Error{Status: http.StatusRequestTimeout, Err: errors.New("not received in time")}
	case r.Context().Err() != nil:
		return context.Canceled
	}
	return &Error{Status: http.StatusBadRequest, Err: err}
}

// ReadAll reads the complete body of r into memory. It returns an error if the body
// is longer than maxSize bytes; 0 means no limit. Errors are those of ConvertReadError.
func ReadAll(r *http.Request, maxSize int64) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	if maxSize > 0 && r.ContentLength > maxSize {
		return nil, ConvertReadError(r, ErrTooLarge)
	}
	src := io.Reader(r.Body)
	if maxSize > 0 {
		src = io.LimitReader(src, maxSize+1)
	}
	var body []byte
	var err error
	if n := r.ContentLength; n > 0 && n <= maxPreallocatedSize {
		body = make([]byte, n)
		_, err = io.ReadFull(src, body)
	} else {
		body, err = io.ReadAll(src)
	}
	if err != nil {
		return nil, ConvertReadError(r, err)
	}
	if maxSize > 0 && int64(len(body)) > maxSize {
		return nil, ConvertReadError(r, ErrTooLarge)
	}
	return body, nil
}

// ReadRequest is ReadAll for a body that may not fit into the memory. b must be empty.
func (b *Buffer) ReadRequest(r *http.Request, maxSize int64) (err error) {
	b.expected = r.ContentLength
	if maxSize > 0 && b.expected > maxSize {
		err = ErrTooLarge
	} else if b.expected > maxHeapBodySize {
		err = b.memory.checkFits(b.expected)
	}
	for err == nil {
		_, err = b.Fill(r.Body.Read)
		switch {
		case maxSize > 0 && b.size > maxSize:
			err = ErrTooLarge
		case err == io.EOF && b.size < b.expected:
			err = io.ErrUnexpectedEOF
		case err == io.EOF, b.size > 0 && b.size == b.expected:
			return nil
		}
	}
	return ConvertReadError(r, err)
}

// maxPreallocatedSize is the largest Content-Length for which ReadAll allocates the
// complete buffer in advance. With a higher value, a client could make it allocate
// much memory without sending a body.
const maxPreallocatedSize = 1 << 20
