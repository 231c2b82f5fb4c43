package programs_test

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const nodeServer = `require("http").createServer((q, r) => {
	if (q.url == "/stream") r.write("a");
	setTimeout(() => r.end("b"), q.url == "/" ? 0 : 35000);
}).listen(process.env.PORT, "127.0.0.1")`

// checkWithHAProxy lets HAProxy send its default health check to path, and returns the URL of its frontend.
func checkWithHAProxy(t *testing.T, addr, path string) string {
	front, file := programtest.FreeAddr(t), filepath.Join(t.TempDir(), "haproxy.cfg")
	config := fmt.Sprintf("global\n log stdout format raw daemon\n maxconn 100\nlisten app\n mode http\n log global\n bind %s\n option httpchk %s\n option log-health-checks\n"+
		" timeout connect 1m\n timeout client 1m\n timeout server 1m\n timeout check 1m\n server one %s check inter 200ms\n", front, path, addr)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	programtest.Start(t, exec.Command("haproxy", "-db", "-f", file)).WaitLog("Layer7 check passed")
	return "http://" + front
}

func TestHAProxyLetsServerSleep(t *testing.T) {
	t.Run("fwatchdog", func(t *testing.T) {
		w := programtest.StartWatchdog(t, "mode=http", "fprocess=node -e '"+nodeServer+"'", "handler_idle_timeout=2s").Ready()
		front := checkWithHAProxy(t, w.Addr, "/")
		expectBody(t, http.DefaultClient, front, "b")
		w.WaitLog("the handler sleeps")
		expectBody(t, http.DefaultClient, front, "b")
	})
	t.Run("weir run", func(t *testing.T) {
		w := launchWeirRun(t, "--idle", "2s", "node", "-e", nodeServer)
		u, _ := url.Parse(w.URL)
		front := checkWithHAProxy(t, u.Host, u.Path+"/")
		if strings.Contains(w.Log.String(), "weir | starting") {
			t.Error("a health check has started the server")
		}
		expectBody(t, http.DefaultClient, front+u.Path+"/", "b")
		w.WaitLog("scaled to zero")
	})
}

// fwatchdog alone ends a request after 30 silent seconds.
func TestRunWaitsForSilentServer(t *testing.T) {
	t.Parallel()
	w := launchWeirRun(t, "--idle", "2s", "node", "-e", nodeServer)
	for path, want := range map[string]string{"/poll": "b", "/stream": "ab"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			expectBody(t, http.DefaultClient, w.URL+path, want)
		})
	}
}
