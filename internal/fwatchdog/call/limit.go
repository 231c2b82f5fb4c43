package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// TimeoutResponseGrace is the extra time to write the response that reports a timeout.
const TimeoutResponseGrace = time.Second

// Timeouts are the time limits of all requests. 0 means no limit.
type Timeouts struct {
	// Read, Write and Exec limit the total time. They are 0 unless they are set.
	Read, Write, Exec time.Duration
	// Silence limits the time in which no data of a request or of its response flows.
	Silence TimeLimit
	// UploadSilence applies instead while the request waits for data from the client.
	UploadSilence TimeLimit
}

// HandlerTimeout returns the first limit that is set on a request in the handler, or 0.
func (t *Timeouts) HandlerTimeout() time.Duration { return cmp.Or(t.Exec, t.Write, t.Silence.Value) }

// ServerWriteTimeout is the write timeout of a connection, which leaves time to report write_timeout.
func (t *Timeouts) ServerWriteTimeout() time.Duration {
	if t.Write == 0 {
		return 0
	}
	return t.Write + TimeoutResponseGrace
}

// TimeLimit is a time limit. As an error, it means that this limit has ended a request.
type TimeLimit struct {
	Name    string
	Value   time.Duration
	Silence bool // the limit applies to only the time without data
}

func (l TimeLimit) Error() string {
	if l.Silence {
		return fmt.Sprintf("%s of %s exceeded: no data for that long; set a longer %[1]s to wait longer", l.Name, l.Value)
	}
	return fmt.Sprintf("%s of %s exceeded", l.Name, l.Value)
}

func (l TimeLimit) Unwrap() error { return context.DeadlineExceeded }

// withSettingName returns a time limit with the name by which the user sets it, and any other error as it is. Headers keep
// the name of the setting, because programs read them.
func withSettingName(err error) error {
	switch e := err.(type) {
	case TimeLimit:
		return e.withSettingName()
	case *requestbody.Error:
		if late, ok := e.Err.(uploadTimeoutError); ok {
			return newUploadTimeoutError(TimeLimit(late).withSettingName())
		}
	}
	return err
}

func (l TimeLimit) withSettingName() TimeLimit {
	switch l.Name {
	case "exec_timeout", "read_timeout", "write_timeout", "client_timeout": // others come from the request
		l.Name = contract.SettingName(l.Name)
	}
	return l
}

// newUploadTimeoutError is the error of a request whose body has not arrived within l. It does not wrap l,
// because the handler has not timed out.
func newUploadTimeoutError(l TimeLimit) error {
	return &requestbody.Error{Status: http.StatusRequestTimeout, Err: uploadTimeoutError(l)}
}

type uploadTimeoutError TimeLimit

func (l uploadTimeoutError) Error() string { return TimeLimit(l).Error() }

// annotateUploadTimeout adds the limit to the error of a body that has not arrived in time.
func (c *Call) annotateUploadTimeout(err error) error {
	request, ok := errors.AsType[*requestbody.Error](err)
	if !ok || request.Status != http.StatusRequestTimeout {
		return err
	}
	if stall := httpserver.ExceededStallTimeout(c); stall > 0 {
		return newUploadTimeoutError(TimeLimit{Name: "client_timeout", Value: stall})
	}
	if read := c.chain.Timeouts.Read; read > 0 {
		return newUploadTimeoutError(TimeLimit{Name: "read_timeout", Value: read})
	}
	return err
}
