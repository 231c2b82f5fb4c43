package main_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// roomApp takes as many MiB as its argument says, and prints that and the number of its requests at SIGTERM. With a
// second argument, it needs the lock of that file, as a model needs its GPU. It complains of a SIGTERM that comes
// right after a response.
const roomApp = `import fcntl, os, signal, socket, sys, time
heap, count, used = b"x" * (int(sys.argv[1]) << 20), 0, 0
if sys.argv[2:]:
    fcntl.flock(os.open(sys.argv[2], os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
def save(*_):
    if time.monotonic() - used < 2:
        print("no quiet time", flush=True)
    time.sleep(0.3)
    print(sys.argv[1], "saved", count, flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    try:
        with server.accept()[0] as c:
            if c.recv(9999).startswith(b"GET /work"):
                count += 1
                time.sleep(0.2)
                used = time.monotonic()
            c.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
    except OSError:
        pass
`

func roomEntry(name, arguments, sleep string, annotations ...string) string {
	return stackEntry(name, "python3 -S app.py "+arguments, []string{"handler_sleep: " + sleep}, append([]string{`weir/max: "1"`}, annotations...))
}

// startLimited runs weir in a cgroup.
func startLimited(t *testing.T, mib int64, stack string) (p *program, kills func() int) {
	if programtest.Race || programtest.RaceFwatchdog {
		t.Skip("the race detector takes too much memory")
	}
	group, err := cgroup.New(cgroup.Limits{Memory: mib << 20})
	if err != nil {
		t.Skip("no memory cgroup: ", err)
	}
	t.Cleanup(func() { _ = group.Close() })
	p = withCounter(newLocal(t, "functions:\n"+stack))
	p.Write("app.py", roomApp)
	argv := group.Argv(programtest.BuildWeir(t))
	p.Binary, p.Args = argv[0], argv[1:]
	p.Launch().Ready()
	return p, func() int {
		n, _ := group.OOMKills()
		return n
	}
}

//test:slow
func TestMoreProgramsThanFit(t *testing.T) {
	t.Parallel()
	stack := roomEntry("f", "99", "hibernate", scaledToZero...)
	for i, sleep := range []string{"stop", "hibernate", "hibernate", "hibernate"} {
		stack += roomEntry(fmt.Sprint("a", i), "100", sleep, scaledToZero...)
	}
	p, kills := startLimited(t, 300, stack)
	p.get("/function/f/work").check(t, http.StatusOK)
	var waits []func() int
	for i := range 4 {
		waits = append(waits, p.startGet(fmt.Sprintf("/function/a%d/work", i)))
	}
	for _, wait := range waits {
		if status := wait(); status != http.StatusOK {
			t.Errorf("got %d, want 200", status)
		}
	}
	p.WaitLog(`to make room" function=f.default for=a`)
	p.Write("stack.yaml", "functions:\n"+strings.Replace(stack, "99", "98", 1))
	p.Signal(syscall.SIGHUP)
	p.WaitLog("99 saved 1")
	p.Signal(syscall.SIGTERM)
	p.Wait()
	if log := p.Log.String(); strings.Count(log, "saved 1\n") != 5 || strings.Contains(log, "f-2 |") || kills() != 0 {
		t.Errorf("want 5 saves, no restart and no OOM kill; got %d kills", kills())
	}
}

// At the first start of weir, no size is known yet. A launcher stays small for a while before it runs the program.
//
//test:race-soak
//test:slow
func TestFirstStartsTakeTurns(t *testing.T) {
	t.Parallel()
	for name, launcher := range map[string]string{
		"waits":    "sleep 1",
		"computes": "timeout 7 nice sh -c 'while :; do :; done'",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := strings.Replace(roomEntry("a0", "150", "stop", scaledToZero...), "python3", "sh launch.sh python3", 1)
			p, kills := startLimited(t, 300, first+roomEntry("a1", "150", "stop", scaledToZero...)+roomEntry("a2", "150", "stop", scaledToZero...))
			p.Write("launch.sh", "echo launching; "+launcher+"; echo launched; exec \"$@\"\n")
			waits := []func() int{p.startGet("/function/a0/work")}
			p.WaitLog("stdout: launching")
			waits = append(waits, p.startGet("/function/a1/work"), p.startGet("/function/a2/work"))
			for _, wait := range waits {
				if status := wait(); status != http.StatusOK {
					t.Errorf("got %d, want 200", status)
				}
			}
			before, _, _ := strings.Cut(p.Log.String(), "stdout: launched")
			if n := kills(); n != 0 || strings.Count(before, "Forking") != 1 {
				t.Errorf("want no other start during the first one, and no OOM kill; got %d kills", n)
			}
		})
	}
}

// startGet returns a function that waits for the status, which is 0 after an error.
func (p *program) startGet(path string) (wait func() int) {
	status := make(chan int, 1)
	go func() {
		defer close(status)
		if r, err := p.do(http.MethodGet, path, nil); err == nil {
			status <- r.StatusCode
		}
	}()
	return func() int { return <-status }
}

// The size of f is unknown, so it gets one attempt. The kernel would usually kill the larger one.
//
//test:slow
func TestRefusalNamesTheHolder(t *testing.T) {
	t.Parallel()
	p, _ := startLimited(t, 300, roomEntry("holder", "170", "stop")+roomEntry("f", "150", "stop", scaledToZero...))
	p.get("/function/holder/work").check(t, http.StatusOK)
	r := p.get("/function/f/work")
	r.check(t, http.StatusServiceUnavailable, "holder.default (", "without weir/zero")
	if code := r.Header.Get("X-Weir-Error"); code != "room" {
		t.Errorf("got the code %q, want room", code)
	}
	p.waitDescription("it starts again only for a request")
	p.Signal(syscall.SIGTERM)
	p.WaitLog("170 saved 1")
}

func (p *program) wantQuietStops(t *testing.T) {
	t.Helper()
	if strings.Contains(p.LogUpTo(" saved "), "no quiet time") {
		t.Error("a program was stopped right after a response")
	}
}

// The pauses between its requests are shorter than the quiet time.
//
//test:slow
func TestPolledProgramGivesWayAfterAQuietTime(t *testing.T) {
	t.Parallel()
	p, _ := startLimited(t, 300, roomEntry("a", "150", "stop", scaledToZero...)+roomEntry("b", "150", "stop", scaledToZero...))
	p.get("/function/a/work").check(t, http.StatusOK)
	status := make(chan int, 1)
	go func() { status <- p.startGet("/function/b/work")() }()
	for len(status) == 0 {
		time.Sleep(time.Second)
		p.get("/function/a/work").check(t, http.StatusOK)
	}
	if got := <-status; got != http.StatusOK {
		t.Errorf("b: got %d, want 200", got)
	}
	p.wantQuietStops(t)
}

//test:race-soak
//test:slow
func TestBusyMemberOfAGroupTakesTurns(t *testing.T) {
	t.Parallel()
	member := append([]string{"weir/group: gpu"}, scaledToZero...)
	p := withCounter(newLocal(t, "functions:\n"+roomEntry("a", "0 gpu", "hibernate", member...)+roomEntry("b", "0 gpu", "stop", member...)))
	p.Write("app.py", roomApp)
	p.Launch().Ready()
	var clients sync.WaitGroup
	var done atomic.Bool
	for range 2 {
		clients.Go(func() {
			for !done.Load() {
				if status := p.startGet("/function/a/work")(); status != http.StatusOK {
					t.Errorf("a: got %d, want 200", status)
					return
				}
			}
		})
	}
	p.startGet("/function/a/work")()
	if status := p.startGet("/function/b/work")(); status != http.StatusOK {
		t.Errorf("b: got %d, want 200", status)
	}
	done.Store(true)
	clients.Wait()
	p.wantQuietStops(t)
	if strings.Contains(p.FinalLog(), "BlockingIOError") {
		t.Error("two members ran at the same time")
	}
}
