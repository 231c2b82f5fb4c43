package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// realServers are HTTP servers that append the path of each request to the file SEEN, or a word
// for each request that they reject. Each listens on ADDR, and has its own parser. fwatchdog sends
// an invalid line to identify a server, which is not recorded.
var realServers = map[string]struct{ file, text, command string }{
	"node": {"server.js", `
const fs = require('fs'), [host, port] = process.env.ADDR.split(':')
require('http').createServer((request, response) => {
  fs.appendFileSync(process.env.SEEN, request.url + '\n')
  request.resume().on('end', () => response.end('ok'))
}).on('clientError', (error, socket) => {
  const unfinished = error.code === 'ECONNRESET' || error.code === 'HPE_INVALID_EOF_STATE'
  const identifying = String(error.rawPacket).includes('weir identifies')
  if (!unfinished && !identifying) fs.appendFileSync(process.env.SEEN, 'rejected\n')
  socket.end('HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n')
}).listen(+port, host)
`, "node server.js"},
	"gunicorn": {"app.py", `
import os
def app(environ, start_response):
    with open(os.environ['SEEN'], 'a') as f:
        f.write(environ['RAW_URI'] + '\n')
    environ['wsgi.input'].read()
    start_response('200 OK', [('Content-Length', '2')])
    return [b'ok']
`, "gunicorn --log-level error --threads 2 --limit-request-field_size 0 -b ADDR app:app"},
	"nginx": {"nginx.conf", `
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
  client_body_temp_path body; proxy_temp_path p; fastcgi_temp_path f; uwsgi_temp_path u; scgi_temp_path s;
  log_format path $request_uri;
  map $request $odd { "~weir identifies this server" 0; default 1; }
  access_log SEEN path if=$odd;
  server { listen ADDR; location / { return 200 ok; } }
}
`, "nginx -p . -c nginx.conf"},
}

// oddRequests are valid, invalid or ambiguous. PATH is the path of a function. A complete
// request follows each of them, and would be taken for a part of its body if two programs
// disagreed about its length.
var oddRequests = []string{
	"GET PATH HTTP/1.1\nHost: x\n\n",
	"GET PATH HTTP/1.0\nConnection: keep-alive\n\n",
	"GET PATH HTTP/1.1\n\n",
	"GET PATH HTTP/1.1\nHost: a\nHost: b\n\n",
	"GET PATH HTTP/1.2\nHost: x\n\n",
	"GET  PATH HTTP/1.1\nHost: x\n\n",
	"GET\tPATH HTTP/1.1\nHost: x\n\n",
	"get PATH HTTP/1.1\nHost: x\n\n",
	"HEAD PATH HTTP/1.1\nHost: x\n\n",
	"OPTIONS PATH HTTP/1.1\nHost: x\n\n",
	"DELETE PATH HTTP/1.1\nHost: x\nContent-Length: 2\n\nhi",
	"GET http://otherPATH HTTP/1.1\nHost: x\n\n",
	"GET PATH#fragment HTTP/1.1\nHost: x\n\n",
	"GET PATH/%zz HTTP/1.1\nHost: x\n\n",
	"GET PATH/%0d%0aX:%20y HTTP/1.1\nHost: x\n\n",
	"GET PATH/../a//b/./c HTTP/1.1\nHost: x\n\n",
	"GET PATH/\xe9 HTTP/1.1\nHost: x\n\n",
	"GET PATH?a=b;c=d&&%00 HTTP/1.1\nHost: x\n\n",
	"GET PATH HTTP/1.1\nHost: x\nA : b\n\n",
	"GET PATH HTTP/1.1\nHost: x\nA: b\n c\n\n",
	"GET PATH HTTP/1.1\nHost: x\nContent_Length: 70\n\n",
	"GET PATH HTTP/1.1\nHost: x\nA: b\rContent-Length: 70\n\n",
	"GET PATH HTTP/1.1\nHost: x\nContent-Length: 2\n\nhi",
	"GET PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\n\n",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 2\nContent-Length: 2\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 2\nContent-Length: 70\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 2, 2\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: +2\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length:\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 02\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nConnection: Content-Length\nContent-Length: 2\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nConnection: Transfer-Encoding\nTransfer-Encoding: chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nContent-Length: 3\nTransfer-Encoding: chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\nContent-Length: 70\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: CHUNKED\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\nTransfer-Encoding: chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: gzip, chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: identity\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: \vchunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.0\nTransfer-Encoding: chunked\n\n2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n2;a=b\nhi\n0;c=\"d\"\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n002\nhi\n000\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTransfer-Encoding: chunked\n\n0x2\nhi\n0\n\n",
	"POST PATH HTTP/1.1\nHost: x\nTrailer: Content-Length\nTransfer-Encoding: chunked\n\n2\nhi\n0\nContent-Length: 70\n\n",
	"POST PATH HTTP/1.1\nHost: x\nExpect: 100-continue\nContent-Length: 2\n\nhi",
	"POST PATH HTTP/1.1\nHost: x\nExpect: tea\nContent-Length: 2\n\nhi",
	"GET PATH HTTP/1.1\nHost: x\nConnection: Upgrade, HTTP2-Settings\nUpgrade: h2c\nHTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\n\n",
	"GET PATH HTTP/1.1\nHost: x\n\nGET PATH HTTP/1.1\nHost: x\n\nPOST PATH HTTP/1.1\nHost: x\nContent-Length: 2\n\nhi",
	"GET PATH HTTP/1.1\nHost: x\nA: " + strings.Repeat("b", 60_000) + "\n\n",
	"GET PATH HTTP/1.1\nHost: x\nA: " + strings.Repeat("b", 70_000) + "\n\n",
}

// The server of a function receives exactly the requests that weir counts, whatever is sent.
//
//test:slow
func TestServersReceiveWhatIsCounted(t *testing.T) {
	for name, server := range realServers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(name); err != nil {
				t.Skipf("%s is not installed", name)
			}
			dir, addr := t.TempDir(), programtest.FreeAddr(t)
			seenFile := filepath.Join(dir, "seen")
			replace := strings.NewReplacer("ADDR", addr, "SEEN", seenFile)
			text := server.text
			if name == "nginx" {
				text = replace.Replace(text)
			}
			if err := os.WriteFile(filepath.Join(dir, server.file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			command := exec.Command("sh", "-c", "cd "+dir+" && exec "+replace.Replace(server.command))
			command.Env = append(os.Environ(), "ADDR="+addr, "SEEN="+seenFile)
			programtest.Start(t, command)
			w := programtest.StartWatchdog(t, "mode=http", "fprocess=sleep infinity", "upstream_url=http://"+addr, "max_memory=off", "healthcheck_interval=10ms").Ready()
			p := startLocal(t, "functions: {odd: {url: "+w.URL+"}}")

			const started = `gateway_function_invocation_started{function_name="odd.default"}`
			read := func() []string {
				all, err := os.ReadFile(seenFile)
				if err != nil && !os.IsNotExist(err) {
					t.Fatal(err)
				}
				return strings.Fields(string(all))
			}
			for _, odd := range oddRequests {
				before := len(read())
				odd = strings.ReplaceAll(strings.ReplaceAll(odd, "\n", "\r\n"), "PATH", "/function/odd/odd")
				responses := p.raw(false, odd+"GET /function/odd/next HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
				counted, seen := 0, []string(nil)
				programtest.Eventually(t, fmt.Sprintf("%.80q: the server has received what weir has counted; responses: %.200q", odd, responses), func() bool {
					// The function responds first, and nginx writes its log after that.
					counted, seen = int(p.metric(started)), read()
					return counted == len(seen)
				})
				t.Logf("%.70q: %q, %.20q", odd, seen[before:], responses)
			}
			p.get("/function/odd/last").check(t, http.StatusOK)
			programtest.Eventually(t, "the last request is in the file", func() bool { return slices.Contains(read(), "/last") })
			if counted, seen := int(p.metric(started)), read(); counted != len(seen) {
				t.Errorf("weir counted %d requests, the server received %d: %q", counted, len(seen), seen)
			}
		})
	}
}
