package fwatchdog_test

import (
	"path/filepath"
	"strings"
	"testing"
)

// beatingServer takes a lock for a request. Once the file "enough" exists, it releases it for 0.7 s after each second.
const beatingServer = `
import fcntl, http.server as h, os, threading, time
lock = open("lock", "w")
def beat():
    while not os.path.exists("enough"): time.sleep(.05)
    while True:
        time.sleep(1); fcntl.flock(lock, fcntl.LOCK_UN)
        time.sleep(.7); fcntl.flock(lock, fcntl.LOCK_EX)
class H(h.BaseHTTPRequestHandler):
    def do_GET(s):
        fcntl.flock(lock, fcntl.LOCK_EX)
        threading.Thread(target=beat, daemon=True).start()
        s.send_response(200); s.end_headers()
host, port = os.environ["LISTEN"].split(":")
h.HTTPServer((host, int(port)), H).serve_forever()
`

//test:slow
func TestTransactionsPostponeOnlyTheHibernationItself(t *testing.T) {
	t.Parallel()
	cmd := subjectCommand(t)
	cmd.SysProcAttr.Credential = nil // that user may not reach Python
	writeFile(t, filepath.Join(cmd.Dir, "server.py"), beatingServer)
	p := connectParent(t, cmd)
	w := startSubjectBy(t, cmd, "", replicaSettings("fprocess="+interpreter(t, "python3")+" server.py", "handler_idle_timeout=1500ms")...)
	wantStatus(t, w.do("GET", "/", ""), 200)
	w.WaitLog("stays awake because it holds a lock")
	eventually(t, "the handler does not give way", func() bool { return strings.Contains(p.giveWay().Text, "holds a lock") })
	writeFile(t, filepath.Join(cmd.Dir, "enough"), "")
	w.waitHibernated() // although no gap is as long as the idle time
}

// lockingApp takes a lock for its whole life while it loads, which is after gunicorn has opened the port.
const lockingApp = `
import fcntl, time
time.sleep(.3)
lock = open("lock", "w")
fcntl.flock(lock, fcntl.LOCK_EX)
def app(environ, respond):
    respond("200 OK", [])
    return []
`

//test:slow
func TestLockOfALoadingWorkerIsNoTransaction(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"tcp", "unix"} {
		t.Run(network, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			cmd.SysProcAttr.Credential = nil // that user may not reach Python
			writeFile(t, filepath.Join(cmd.Dir, "app.py"), lockingApp)
			bind, upstream := "", ""
			if socket := filepath.Join(cmd.Dir, "s"); network == "unix" {
				bind, upstream = " --bind unix:"+socket, "unix://"+socket
			}
			w := startSubjectBy(t, cmd, "", "fprocess="+interpreter(t, "gunicorn")+bind+" app:app", "upstream_url="+upstream, "handler_idle_timeout=500ms")
			wantStatus(t, w.do("GET", "/", ""), 200)
			w.waitHibernated()
		})
	}
}
