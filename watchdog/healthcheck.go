package watchdog

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/wait"
)

// fwatchdog -run-healthcheck reads the lock file. If there is none, it asks the watchdog's port.

const (
	// headerHealthCheck in a request for /_/health asks for the same header in the response: healthCheckPassed, or why the
	// check fails. No other program at the port sends it.
	headerHealthCheck = "X-Watchdog-Check"
	healthCheckPassed = "passed"
	// healthCheckTimeout limits that request.
	healthCheckTimeout = 5 * time.Second
)

// Probe is a complete exec probe. It returns the exit code: 0 if the watchdog with this environment has been
// ready once and does not drain, otherwise 1 with the reason on stderr. It never wakes the handler.
func Probe(environ []string, stderr io.Writer) int {
	path := LockPath(environ)
	locked := Locked(path) // first, because the reason is written first
	f, err := os.Open(path + reasonFileSuffix)
	if err == nil {
		defer f.Close()
	} else if locked {
		return 0
	}
	result := ""
	if !locked {
		result = requestHealthCheck(environ)
		if result == healthCheckPassed {
			return 0
		}
		fmt.Fprintln(stderr, "unable to find lock file.")
	}
	if result != "" {
		fmt.Fprintln(stderr, result)
	} else if f != nil {
		_, _ = io.CopyN(stderr, f, maxReasonBytes)
	}
	return 1
}

// requestHealthCheck returns the headerHealthCheck of the watchdog with this environment, or "" if none responds.
func requestHealthCheck(environ []string) (headerValue string) {
	var v envSettings
	settings.Load(&v, envPrefix, true, settings.ParseEnviron(environ)) // other settings need not be valid
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(v.ListenAddress, strconv.Itoa(v.Port)), healthCheckTimeout)
	if err != nil {
		return ""
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(healthCheckTimeout))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n%s: \r\n\r\n", contract.HealthPath, headerHealthCheck)
	r, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 2*maxReasonBytes)), nil)
	if err != nil {
		return ""
	}
	return r.Header.Get(headerHealthCheck)
}

// setHealthCheckHeader adds headerHealthCheck to the response of /_/health if r asks for it.
func (l *lockFile) setHealthCheckHeader(rw http.ResponseWriter, r *http.Request) {
	if r.Header[headerHealthCheck] != nil {
		rw.Header().Set(headerHealthCheck, cmp.Or(l.failure(), healthCheckPassed))
	}
}

// awaitFirstReady requests ready_path until it has succeeded or ctx is done, because nobody else may.
func (p *probeEndpoints) awaitFirstReady(ctx context.Context) {
	for p.cfg.ReadyPath != "" && wait.Sleep(ctx, readinessPollInterval) == nil && !p.lock.ready.Load() {
		if p.health.State() == health.Serving && p.programProblem.Load() == nil {
			p.checkUnlessAsleep(ctx, p.readyPath.status)
		}
	}
}
