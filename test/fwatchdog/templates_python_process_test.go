package fwatchdog_test

import (
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
)

// The handlers of this file do something with their thread or their process.

//test:slow
func TestPythonTemplateLeavesNothingOfAPostInItsThread(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import asyncio, contextvars, threading

state = threading.local()
user = contextvars.ContextVar("user", default=None)

def handle(event, context):
    found = None
    if event.path == "/local":
        found = getattr(state, "user", None)
        state.user = "Ada"
    elif event.path == "/variable":
        found = user.get()
        user.set("Ada")
    else:
        try:
            found = asyncio.get_event_loop()
        except RuntimeError:
            asyncio.set_event_loop(asyncio.new_event_loop())
            asyncio.get_event_loop().close()
    return f"found {found}"
`)
	for _, path := range []string{"/local", "/variable", "/loop"} {
		for range 5 {
			wantBody(t, w.do("POST", path, "x"), "found None")
		}
	}
}

//test:slow
func TestPythonTemplateLetsNoForkedChildRespond(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import os, sys

def handle(event, context):
    if os.fork() == 0:
        return sys.exit(7) if event.path == "/exit" else "the child"
    return f"{event.body.decode()} {os.waitstatus_to_exitcode(os.wait()[1])}"
`)
	for i := range 3 {
		n := strconv.Itoa(i)
		wantBody(t, w.do("POST", "/exit", n), n+" 7")
		wantBody(t, w.do("POST", "/return", n), n+" 0")
	}
}

//test:slow
func TestPythonTemplateHidesTheProbeForHTTP2(t *testing.T) {
	t.Parallel()
	function := withHandler(t, "python3-http", "handler.py", pythonEcho)
	w, port := function.start(t)
	wantBody(t, w.do("POST", "/", "x"), "x")
	probe, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil {
		t.Fatal(err)
	}
	defer probe.Close()
	if _, err := probe.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	probe.(*net.TCPConn).CloseWrite()
	if answer, _ := io.ReadAll(probe); !strings.HasPrefix(string(answer), "HTTP/1.1 505") {
		t.Errorf("the probe got %q", answer)
	}
	if log := w.FinalLog(); strings.Count(log, "called") != 1 {
		t.Errorf("want one call:\n%s", log)
	}
}

//test:slow
func TestPythonTemplateImportsOnceForAllWorkers(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import multiprocessing, os

IMPORTED_BY = os.getpid()

def imported_here(_):
    return IMPORTED_BY == os.getpid()

def handle(event, context):
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["index"])  # Python 3.14 preloads the main program by itself
    with context.Pool(2) as pool:
        return pool.map(imported_here, range(2))
`)
	wantBody(t, w.do("GET", "/", ""), "[false, false]")
}

//test:slow
func TestPythonTemplateLetsAnAsyncHandlerRunALoopAtItsImport(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import asyncio

GREETING = asyncio.run(asyncio.sleep(0, "loaded"))

async def handle(event, context):
    return GREETING
`)
	wantBody(t, w.do("GET", "/", ""), "loaded")
}

// A socket of gevent works only in the thread that has made it, and it waits although MSG_DONTWAIT is set.
//
//test:slow
func TestPythonTemplateWithPatchedSockets(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, module, patch string }{
		{"gevent", "gevent.monkey", "patch_all()"},
		{"grequests", "gevent.monkey", "patch_all(thread=False, select=False)"},
		{"eventlet", "eventlet", "monkey_patch()"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := startPythonTemplate(t, "import "+c.module+"\n"+c.module+"."+c.patch+`

import threading

state = threading.local()

def handle(event, context):
    state.size = len(event.body)
    return iter(["", str(state.size)])
`, pythonWith(t, c.module))
			for _, size := range []int{1, 3_000_000, 2} {
				wantBody(t, w.do("POST", "/", strings.Repeat("x", size)), strconv.Itoa(size))
			}
		})
	}
}
