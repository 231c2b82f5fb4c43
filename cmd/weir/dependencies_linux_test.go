package main_test

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// gatedServer responds when the file "respond" exists, and ends after SIGTERM when "end" does.
const gatedServer = `import http.server, os, signal, time
def wait(name):
    while not os.path.exists(name):
        time.sleep(0.05)
class H(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        wait("respond")
        self.send_response(200)
        self.end_headers()
def save(*_):
    print("app saves", flush=True)
    wait("end")
    print("app ends", flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), H).serve_forever()
`

// startChain starts app, which depends on middle, which depends on f, which hibernates. f closes a cycle.
func startChain(t *testing.T, idle string) *program {
	dependsOn := func(name string) []string {
		return []string{`weir/zero: "true"`, "weir/zero-after: " + idle, "weir/depends-on: " + name}
	}
	p := withCounter(newLocal(t, "functions:\n"+
		stackEntry("app", "python3 app.py", []string{"kill_grace: 5m", "exec_timeout: 5m", "write_timeout: 5m"}, dependsOn("middle"))+
		stackEntry("middle", "python3 counter.py", nil, dependsOn("f"))+
		stackEntry("f", "python3 counter.py", []string{"handler_sleep: hibernate"}, dependsOn("app")), "WEIR_DATA_DIR=data"))
	p.Write("app.py", gatedServer)
	p.Launch().Ready()
	t.Cleanup(func() { p.Write("respond", ""); p.Write("end", "") })
	return p
}

func (p *program) expectAppEndedFirst() {
	p.t.Helper()
	if before, _, ended := strings.Cut(p.Log.String(), "app ends"); !ended || strings.Contains(before, "saved 0") {
		p.t.Error("a dependency was stopped before app had ended")
	}
}

//test:race-soak
//test:slow
func TestDependenciesOutlastTheirDependent(t *testing.T) {
	t.Parallel()
	p := startChain(t, "2s")
	p.submitAccepted("app", "")
	kept := regexp.MustCompile(`"summary":"1 replica, needed by middle.default".*"idleSeconds":([4-9]|\d\d)`)
	p.Until("f is awake after its idle time", func() bool { return kept.MatchString(p.get("/system/function/f").text) })
	p.Write("respond", "")
	p.Until("middle waits for the end of app", func() bool {
		return strings.Contains(p.get("/system/function/middle").text, "It is needed by app.default, which is stopping")
	})
	p.Write("end", "")
	p.WaitLog("saved 0")
	p.waitHibernation(0)
	p.expectAppEndedFirst()
}

//test:race-soak
//test:slow
func TestShutdownStopsDependenciesLast(t *testing.T) {
	t.Parallel()
	p := startChain(t, "10m")
	p.Write("respond", "")
	p.request("POST", "/function/app", "").check(t, http.StatusOK)
	p.Signal(syscall.SIGINT)
	p.WaitLog("app saves")
	p.Write("end", "")
	p.Wait()
	p.expectAppEndedFirst()
}

// askingServer writes its port to a file, and responds with whether its dependency listens.
const askingServer = `import http.server, os, socket
class H(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.socket() as s:
            self.send_response(500 if s.connect_ex(("127.0.0.1", int(os.environ["DB"]))) else 200)
        self.end_headers()
open("port", "w").write(os.environ["PORT"])
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), H).serve_forever()
`

//test:race-soak
//test:slow
func TestDirectClientOfASleeperWaitsForDependencies(t *testing.T) {
	t.Parallel()
	db := strconv.Itoa(programtest.FreePort(t))
	sleeps := []string{`weir/zero: "true"`, "weir/zero-after: 1s"}
	p := newLocal(t, "functions:\n"+
		stackEntry("f", "python3 app.py", []string{"handler_sleep: hibernate", "DB: " + db}, append(sleeps, "weir/depends-on: db"))+
		stackEntry("db", "python3 -m http.server --bind 127.0.0.1 "+db, nil, sleeps))
	p.Write("app.py", askingServer)
	p.Launch().Ready()
	p.request("GET", "/function/f", "").check(t, http.StatusOK)
	p.Until("db has stopped", func() bool {
		c, err := net.Dial("tcp", "127.0.0.1:"+db)
		return err != nil || c.Close() != nil
	})

	port, _ := os.ReadFile(filepath.Join(p.Dir, "port"))
	response, err := http.Get("http://127.0.0.1:" + string(port))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Error("the handler woke before its dependency had started")
	}
}
