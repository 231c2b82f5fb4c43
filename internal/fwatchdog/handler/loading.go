package handler

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Many servers open their port at once, and respond with 503 while they load. A proxy on port 80 responds with
// 502 until the application behind it listens.

const (
	// appLoadingWindow is how long after a start a 503 may mean that. A handler that needs longer needs a ReadyPath.
	appLoadingWindow = 30 * time.Second
	// The pause before a request is repeated doubles from minLoadingRetryDelay to maxLoadingRetryDelay.
	minLoadingRetryDelay = 10 * time.Millisecond
	maxLoadingRetryDelay = 250 * time.Millisecond
)

func isRepeatable(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.ContentLength == 0
}

func (s *Supervisor) usesFrontProxy() bool {
	_, address := s.cfg.Proxy.Address()
	return strings.HasSuffix(address, fmt.Sprint(":", portfinder.FrontProxyPort))
}

// serveWhileLoading is Proxy.Serve while the handler may be loading. It repeats a GET or HEAD that gets 503. That ends with
// the first response that only a loaded application gives; redirects often work earlier.
func (s *Supervisor) serveWhileLoading(until *time.Time, rw Response, r *http.Request, exec, write time.Time) error {
	repeatable := isRepeatable(r)
	// The last attempt must have time to pass its 503 on.
	last := wait.Earlier(*until, wait.Earlier(exec, write)).Add(-2 * maxLoadingRetryDelay)
	began, waited := time.Now(), time.Duration(0)
	accept := func(status int, _ proxy.ResponseHeader) bool {
		loads := status == http.StatusServiceUnavailable || status == http.StatusBadGateway && s.usesFrontProxy()
		if !loads && status/100 != 3 || time.Now().After(*until) {
			s.loadingUntil.CompareAndSwap(until, nil)
		}
		final := !loads || !repeatable || time.Now().After(last) || s.cfg.Draining()
		if final {
			rw.RecordStartWait(waited)
		}
		return final
	}
	for pause := minLoadingRetryDelay; ; pause = min(2*pause, maxLoadingRetryDelay) {
		if err := s.cfg.Proxy.ServeIfAccepted(rw, r, exec, write, accept); !errors.Is(err, proxy.ErrRejected) {
			return err
		}
		rw.RecordProgress() // the handler is not silent
		if err := wait.Sleep(r.Context(), pause); err != nil {
			return err
		}
		waited = time.Since(began)
	}
}
