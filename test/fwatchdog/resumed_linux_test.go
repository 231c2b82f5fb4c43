package fwatchdog_test

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
)

// reloadingServer exits in the middle of a request if the file "edited" exists.
const reloadingServer = `import os, socket
s = socket.create_server(('127.0.0.1', int(os.environ['LISTEN'].split(':')[1])))
while True:
    with s.accept()[0] as c:
        if not c.recv(9999).startswith(b'GET /page'): continue
        if os.path.exists('edited'): os.remove('edited'); os._exit(3)
        c.sendall(b'HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok')
`

//test:slow
func TestGetThatBreaksAtWakeIsRepeated(t *testing.T) {
	t.Parallel()
	python := interpreter(t, "/usr/bin/python3") + " -S server.py"
	for name, command := range map[string]string{"reloader": "sh -c 'while :; do " + python + "; done'", "alone": python} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			writeFile(t, filepath.Join(cmd.Dir, "server.py"), reloadingServer)
			w := startSubjectBy(t, cmd, "", "fprocess="+command)
			w.waitHibernated()
			writeFile(t, filepath.Join(cmd.Dir, "edited"), "")
			wantBody(t, w.do("GET", "/page", ""), "ok")
			if name == "reloader" {
				w.WaitLog(`("python3"). If the server took the pause for a hang`)
			}
		})
	}
}

//test:slow
func TestClientOfForeignServerIsStopped(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	w := startSubject(t, "", "fprocess=sleep 1000", "upstream_url="+server.URL)
	w.WaitLog("is stopped instead, because none of its processes listens at")
}
