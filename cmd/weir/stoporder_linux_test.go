package main_test

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// savingApp takes 70 MiB, and 100 more for /grow. At SIGTERM, it calls the port in DB, if that is set.
const savingApp = `import os, signal, socket, sys, time
heap = [b"x" * (70 << 20)]
def save(*_: object) -> None:
    if "DB" in os.environ:
        time.sleep(0.5)
        print("app saves", flush=True)
        with socket.create_connection(("127.0.0.1", int(os.environ["DB"]))) as db:
            db.sendall(b"GET /save")
            db.recv(99)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    try:
        with server.accept()[0] as c:
            request = c.recv(9999)
            if request.startswith(b"GET /save"):
                print("stored by", os.environ["V"], flush=True)
            if request.startswith(b"GET /grow"):
                heap.append(b"x" * (100 << 20))
            c.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
    except OSError:
        pass
`

// savingPair returns an app and its database, which both can hibernate.
func savingPair(t *testing.T, name string) string {
	port := fmt.Sprint(programtest.FreePort(t))
	environment := []string{"handler_sleep: hibernate", "kill_grace: 5m", "V: old"}
	return stackEntry(name+"-db", "python3 -S saving.py "+port, environment, scaledToZero) +
		stackEntry(name, "python3 -S saving.py $PORT", append(environment, "DB: "+port),
			[]string{`weir/zero: "true"`, "weir/zero-after: 2s", "weir/depends-on: " + name + "-db"})
}

// Only one pair fits into memory.
//
//test:race-soak
//test:slow
func TestReloadLetsSleepersSaveToSleepers(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"changed", "removed"} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			stack := savingPair(t, "a") + savingPair(t, "b") + savingPair(t, "f")
			p, kills := startLimited(t, 260, stack)
			p.Write("saving.py", savingApp)
			for _, name := range []string{"a", "b", "f"} {
				p.get("/function/"+name).check(t, http.StatusOK)
			}
			p.waitHibernation(0)
			if change == "removed" {
				stack = "  {}\n"
			}
			p.Write("stack.yaml", "functions:\n"+strings.ReplaceAll(stack, "V: old", "V: new"))
			p.Signal(syscall.SIGHUP)
			p.Until("all apps have saved", func() bool { return strings.Count(p.Log.String(), "stored by old") == 3 })
			if kills() != 0 {
				t.Errorf("got %d OOM kills", kills())
			}
		})
	}
}

//test:race-soak
//test:slow
func TestDependencyStopsFirstIfASleeperCannotFit(t *testing.T) {
	t.Parallel()
	p, kills := startLimited(t, 240, savingPair(t, "f"))
	p.Write("saving.py", savingApp)
	p.get("/function/f").check(t, http.StatusOK)
	p.waitHibernation(0)
	p.get("/function/f-db/grow").check(t, http.StatusOK)
	p.Write("stack.yaml", "functions: {}\n")
	p.Signal(syscall.SIGHUP)
	p.WaitLog("stops before its dependents")
	p.WaitLog("app saves")
	if kills() != 0 {
		t.Errorf("got %d OOM kills", kills())
	}
}
