package fwatchdog_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// As docs/reference/http.md says: an image has a PORT and a health check for it, and fwatchdog takes that port.
//
//test:slow
func TestHealthCheckOnTheHandlersFormerPort(t *testing.T) {
	t.Parallel()
	port, file := fmt.Sprint(programtest.FreePort(t)), filepath.Join(t.TempDir(), "server.py")
	writeFile(t, file, strings.Replace(pythonServer, `os.environ["LISTEN"].split(":")`, `"127.0.0.1", os.environ["PORT"]`, 1))
	w := start(t, "mode=http", "fprocess="+interpreter(t, "python3")+" "+file,
		"upstream_url=", "PORT="+port, "port="+port, "exempt_probe_paths=/200", "handler_idle_timeout=200ms").ready()
	eventually(t, "the check passes while the handler sleeps", func() bool {
		r := w.do("GET", "/200", "")
		wantStatus(t, r, 200)
		return r.Header.Get("X-Weir-Monitor") == "asleep"
	})
	wantStatus(t, w.do("GET", "/204", ""), 204)
}
