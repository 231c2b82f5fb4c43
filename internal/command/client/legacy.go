package client

import (
	"net/http"
	"strings"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/contract"
)

// This file reads the texts of an older weir, which sends no error codes. Nothing else in this package reads texts.

// legacyErrorCode returns the code that a present weir would send with the error, or "".
func legacyErrorCode(e *Error) string {
	switch {
	case e.Status == http.StatusServiceUnavailable && strings.HasSuffix(e.Text, "stopped by its owner (weir/stopped)"):
		return contract.ErrorFunctionStopped
	case e.Status == http.StatusServiceUnavailable && strings.HasPrefix(e.Text, "weir has no queue"):
		return contract.ErrorNoQueue
	case e.Status == http.StatusNotFound && strings.HasPrefix(e.Text, "no such dead letter"):
		return contract.ErrorNoDeadLetter
	}
	return ""
}

// legacyLogError returns the error that ends a log with this message, or "".
func legacyLogError(m logs.Message) string {
	if why, ends := strings.CutPrefix(m.Text, "weir: the log ends here: "); ends && m.Instance == "" {
		return why
	}
	return ""
}
