package fork

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
)

// ErrBadCGIHeader means that the output does not begin with the header block that Handler.CGI demands.
var ErrBadCGIHeader = errors.New("cgi_response is on, but the output does not begin with a valid header block")

var errNoCGIHeader = fmt.Errorf("%w: it has ended before an empty line", ErrBadCGIHeader)

// maxCGIHeaderSize limits the header block. It is less than a buffer, and than the proxies before fwatchdog accept.
const maxCGIHeaderSize = 32 << 10

// responseHead is the status and the header of a response.
type responseHead struct {
	status int
	header http.Header
	size   int // in the output
}

// parseHead returns the head of a response that begins with output. Without Handler.CGI it is always the same. With it,
// it is read as in RFC 3875, section 6, and the error is errNoCGIHeader while more output is needed.
func (h *Handler) parseHead(output []byte) (responseHead, error) {
	result := responseHead{status: http.StatusOK, header: http.Header{}}
	if h.CGI {
		if err := result.parse(string(output[:min(len(output), maxCGIHeaderSize)])); err != nil {
			return responseHead{}, err
		}
	}
	if result.header["Content-Type"] == nil && h.ContentType != "" {
		result.header["Content-Type"] = []string{h.ContentType}
	}
	return result, nil
}

func (h *responseHead) parse(text string) error {
	for line := range strings.Lines(text) {
		h.size += len(line)
		line, complete := strings.CutSuffix(line, "\n")
		line = strings.TrimSuffix(line, "\r")
		if !complete {
			break
		}
		if line == "" {
			return h.applyCGIFields()
		}
		name, value, ok := strings.Cut(line, ":")
		if !ok || !http1.ValidName(name) || !http1.ValidValue(value) {
			return fmt.Errorf("%w: expected \"Name: value\" or an empty line, but got %.60q", ErrBadCGIHeader, line)
		}
		h.header.Add(name, http1.TrimSpace(value))
	}
	if len(text) == maxCGIHeaderSize {
		return fmt.Errorf("%w: it has no empty line in its first %d KiB", ErrBadCGIHeader, maxCGIHeaderSize>>10)
	}
	return errNoCGIHeader
}

// applyCGIFields takes the status from the header, and removes the fields that a script may not set.
func (h *responseHead) applyCGIFields() error {
	if values := h.header["Status"]; values != nil {
		code, _, _ := strings.Cut(values[len(values)-1], " ")
		h.status, _ = strconv.Atoi(code)
		if h.status < 200 || h.status > 599 {
			return fmt.Errorf("%w: expected a Status from 200 to 599, but got %.60q", ErrBadCGIHeader, code)
		}
	} else if h.header.Get("Location") != "" {
		h.status = http.StatusFound
	}
	connection := h.header["Connection"]
	maps.DeleteFunc(h.header, func(name string, _ []string) bool {
		return name == "Status" || name == "Content-Length" || http1.HopByHop(name) || http1.HasToken(connection, name) || isReservedHeader(name)
	})
	return nil
}

// isReservedHeader reports whether a header belongs to weir or fwatchdog.
func isReservedHeader(name string) bool {
	return slices.ContainsFunc([]string{"X-Weir-", "X-Watchdog-", "X-Openfaas-"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) ||
		slices.Contains([]string{contract.HeaderDuration, contract.HeaderCallID, contract.HeaderStartTime}, name)
}

func (h responseHead) send(w http.ResponseWriter) {
	maps.Copy(w.Header(), h.header)
	w.WriteHeader(h.status)
}

func (h responseHead) hasBody() bool {
	return h.status != http.StatusNoContent && h.status != http.StatusNotModified
}

// bodyWriter returns where the rest of the output goes.
func (h responseHead) bodyWriter(w io.Writer) io.Writer {
	if h.hasBody() {
		return w
	}
	return io.Discard
}

func (h responseHead) isError() bool { return h.status >= http.StatusBadRequest }

// filterExitError returns the error of a call that has ended with err. A script that has reported its failure with its own
// status may exit with any code, as php-cgi does.
func (h responseHead) filterExitError(err error) error {
	if _, exited := errors.AsType[*ExitError](err); exited && h.isError() {
		return nil
	}
	return err
}
