package main_test

import (
	"net/http"
	"regexp"
	"testing"
)

// faultyApp leaks nearly all its descriptors at /leak, takes memory without end at /grow, and kills itself at /kill.
const faultyApp = `import os, resource, signal, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (500, 500))
server, kept = socket.create_server(("127.0.0.1", int(os.environ["PORT"]))), []
while True:
    try:
        with server.accept()[0] as c:
            request = c.recv(9999)
            while b" /leak" in request and os.open(os.devnull, os.O_RDONLY) < 494:
                pass
            while b" /grow" in request:
                kept.append(b"x" * (10 << 20))
            if b" /kill" in request:
                os.kill(os.getpid(), signal.SIGKILL)
            c.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
    except OSError:
        pass
`

func faultyEntry(name string) string {
	return stackEntry(name, "python3 -S faulty.py", nil, append([]string{`weir/max: "1"`}, scaledToZero...))
}

// waitForSummary waits until the summary of a function matches a pattern.
func (p *program) waitForSummary(name, pattern string) {
	want := regexp.MustCompile(`"summary": ?"` + pattern + `"`)
	p.Until("the summary of "+name+" matches "+pattern, func() bool { return want.MatchString(p.get("/system/function/" + name).text) })
}

//test:slow
func TestLeakIsNamedAndStallsNoRequest(t *testing.T) {
	t.Parallel()
	p := newLocal(t, "functions:\n"+faultyEntry("f"))
	p.Write("faulty.py", faultyApp)
	p.Launch().Ready()
	p.get("/function/f/leak").check(t, http.StatusOK)
	p.waitForSummary("f", `f-\w+ is short of file descriptors; raise ulimit -n, or for a leak set handler_max_requests`)
	for range 10 { // at one trial in 15 s, they would time out
		p.get("/function/f").check(t, http.StatusOK)
	}
}

//test:slow
func TestOOMKillIsToldFromACrash(t *testing.T) {
	t.Parallel()
	p, _ := startLimited(t, 300, faultyEntry("grows")+faultyEntry("killed"))
	p.Write("faulty.py", faultyApp)
	post := func(path string) {
		response, err := client.Post(p.URL+path, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
	}
	p.get("/function/killed").check(t, http.StatusOK)
	post("/function/grows/grow")
	p.waitForSummary("grows", `[^";]*; OOM kill \w+ ago`)
	post("/function/killed/kill")
	p.waitForSummary("killed", `[^";]*; 1 crash in the last hour`)
}
