package fwatchdog_test

import "testing"

//test:slow
func TestOnlyAnEndedProcessIsTheCrashOfACall(t *testing.T) {
	const server = `
class Handler(BaseHTTPRequestHandler):
    def do_GET(self): self.send_response(200); self.end_headers()
    def do_POST(self): os._exit(3) if self.path == "/exit" else 1 / 0
server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
while os.environ["MASTER"] == "true" and os.fork(): os.wait()
server.serve_forever()`
	for _, master := range []string{"MASTER=false", "MASTER=true"} {
		t.Run(master, func(t *testing.T) {
			w, _ := startWithHelpers(t, server, master)
			wantStatus(t, w.ready().do("GET", "/", ""), 200)
			for _, c := range [][2]string{{"/raise", "connection"}, {"/exit", "handler"}} {
				if r := w.do("POST", c[0], "", asyncCall); r.StatusCode != 502 || r.Header.Get("X-Watchdog-Interrupted") != c[1] {
					t.Errorf("%s: %d %v", c[0], r.StatusCode, r.Header)
				}
			}
		})
	}
}
