package fwatchdog_test

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const pythonFailure = "the function failed\n"

func startPythonTemplate(t *testing.T, handler string, env ...string) *fwatchdog {
	t.Helper()
	function := withHandler(t, "python3-http", "handler.py", handler)
	function.env = append(function.env, env...)
	w, _ := function.start(t)
	return w
}

// pythonWith returns the setting that runs the template with a Python that has these modules.
func pythonWith(t *testing.T, modules string) string {
	t.Helper()
	for _, python := range []string{interpreter(t, "python3"), "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import "+modules).Run() == nil {
			return "fprocess=" + python + " index.py"
		}
	}
	t.Skipf("Python lacks one of %s", modules)
	return ""
}

// asyncPython has an async function, to which a test adds handle.
const asyncPython = `
import asyncio, contextvars

arrived = asyncio.Event()
variable = contextvars.ContextVar("variable")

async def chunks(*all):
    try:
        for chunk in all:
            yield await chunk if asyncio.iscoroutine(chunk) else chunk
    finally:
        await asyncio.sleep(0)
        print("closed after", all[0])

async def endless():
    try:
        while True:
            yield "line\n" * 1000
    finally:
        print("closed the endless one")

async def in_one_task():
    task = asyncio.current_task()
    variable.set("kept")
    yield ""
    yield f"{variable.get()} {task is asyncio.current_task()}"

async def fail(error, after=None):
    if after:
        await after.wait()
    raise error

async def answer(event):
    if event.path == "/wait":
        print("waiting")
        await arrived.wait()
        return "woken"
    return eval(event.body)
`

//test:slow
func TestPythonTemplateRunsAsyncHandlers(t *testing.T) {
	t.Parallel()
	for name, handle := range map[string]string{
		"async def":         "async def handle(event, context): return await answer(event)",
		"returns coroutine": "def handle(event, context): return answer(event)",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startPythonTemplate(t, asyncPython+handle)
			checkResults(t, w, []pythonResult{
				{`{"error": "no"}, 401`, 401, `{"error": "no"}`, "Content-Type: application/json"},
				{`1 / 0`, 500, pythonFailure, ""},
				{`chunks("é", "", b"b")`, 200, "éb", "Content-Type: text/plain; charset=utf-8"},
				{`{"statusCode": 202, "body": chunks("a")}`, 202, "a", ""},
				{`in_one_task()`, 200, "kept True", ""},
				{`chunks(fail(ValueError()))`, 500, pythonFailure, ""},
				{`chunks(fail(asyncio.CancelledError()))`, 500, pythonFailure, ""},
				{`chunks({})`, 500, pythonFailure, ""},
			})

			for body, log := range map[string]string{
				`chunks("idle\n", asyncio.Event().wait())`: "closed after idle",
				`endless()`: "closed the endless one",
			} {
				c := w.send(rawPost("/", "1", body))
				if !c.begins(200) {
					t.Fatalf("%s does not begin with 200", body)
				}
				c.Close()
				w.WaitLog(log)
			}

			// One call wakes the others.
			waiting := w.begin("GET", "/wait", "")
			w.WaitLog("waiting\n")
			failing := w.send(rawPost("/", "1", `chunks("first\n", fail(ConnectionResetError("the database"), arrived))`))
			failing.waitLine("first")
			wantStatus(t, w.do("POST", "/", `arrived.set()`), 200)
			wantBody(t, waiting.response(), "woken")
			if rest := failing.rest(); strings.Contains(rest, "0\r\n\r\n") {
				t.Errorf("the response of a generator that fails looks complete: %q", rest)
			}
			w.WaitLog("ConnectionResetError: the database")
		})
	}
}

//test:slow
func TestPythonTemplateKeepsClientsFromTheImport(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import aiohttp, asyncio, flask, httpx

LOOP = asyncio.get_running_loop()  # as newer versions of aiohttp do
SESSION, CLIENT = aiohttp.ClientSession(), httpx.AsyncClient(trust_env=False)

async def handle(event, context):
    if event.path == "/inner":
        return flask.request.args["client"]
    if event.path == "/abort":
        flask.abort(403)
    url = f"http://{event.headers['Host']}/inner?client="
    async with SESSION.get(url + "aiohttp") as response:
        return await response.text() + " " + (await CLIENT.get(url + "httpx")).text
`, pythonWith(t, "aiohttp, flask, httpx"))
	for range 3 {
		wantBody(t, w.send("GET / HTTP/1.1\r\nHost: "+w.Addr+"\r\n\r\n").response(), "aiohttp httpx")
	}
	wantStatus(t, w.do("GET", "/abort", ""), 403)
}

//test:slow
func TestPythonTemplateSendsWhatTheHandlerMeant(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, "import asyncio; asyncio.run(asyncio.sleep(0))"+pythonResults)
	checkResults(t, w, []pythonResult{
		{`asyncio.run(asyncio.sleep(0, "own loop"))`, 200, "own loop", ""},
		{`asyncio.sleep(0, "shared loop")`, 200, "shared loop", ""},
		{`{"status": 401, "body": "wrong key"}`, 500, pythonFailure, ""},
		{`{"title": "a", "body": "b"}`, 500, pythonFailure, ""},
		{`{"status": 200, "body": "ok", "isBase64Encoded": False}`, 200, "ok", ""},
		{`{"status": "Success", "body": "ok", "cookies": []}`, 200, "ok", ""},
		{`{"statusCode": 202, "message": "lost"}`, 202, "", ""},
		{`type("Response", (), {"__repr__": lambda _: "<Response [404]>"})()`, 500, pythonFailure, ""},
		{`memoryview(b"view")`, 200, "view", ""},
		{`{"headers": {b"X-One": b"1"}}`, 200, "", "X-One: 1"},
		{`{"headers": {"X-One: 1, X-Two": "2"}}`, 500, pythonFailure, ""},
		{`{"headers": {"X-One": "\0"}}`, 500, pythonFailure, ""},
		{`__import__("sys").exit(1)`, 500, pythonFailure, ""},
		{`event.headers["content-TYPE"]`, 200, "text/plain", ""},
		{`event.headers["X-Key"] == None`, 500, pythonFailure, ""},
		{`[event.headers.get("X-Key"), "X-Key" in event.headers, dict(event.headers)["Content-Type"]]`, 200, `[null, false, "text/plain"]`, ""},
	})
	for _, reason := range []string{"unknown keys ['status']", "unknown keys ['message']", "handle returned <Response [404]>", "KeyError: 'X-Key'"} {
		w.WaitLog(reason)
	}
	wantBody(t, w.do("POST", "//a%20b", `[event.path, event.headers.get_all("x-a")]`, "X-A: 1", "x-a: 2: 3"), `["/a b", ["1", "2: 3"]]`)
}

func compressed[W io.WriteCloser](newWriter func(io.Writer) W, text string) string {
	var packed bytes.Buffer
	w := newWriter(&packed)
	io.WriteString(w, text)
	w.Close()
	return packed.String()
}

const pythonEcho = `
def handle(event, context):
    print("called", event.path)
    seen = f"{event.headers.get('Content-Encoding')} {event.headers.get('Content-Length')}"
    return event.body, {"X-Seen": seen}
`

//test:slow
func TestPythonTemplateUnpacksBodies(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, pythonEcho, "max_body=0.5Mi")
	largest := numbered(1 << 20)[:1<<19]
	hello := compressed(gzip.NewWriter, "hello")
	for name, c := range map[string]struct {
		encoding, body string
		status         int
		want, seen     string
	}{
		"gzip":            {"gzip", hello, 200, "hello", "None 5"},
		"two members":     {"GZIP", hello + hello, 200, "hellohello", "None 10"},
		"deflate":         {"deflate", compressed(zlib.NewWriter, "hello"), 200, "hello", "None 5"},
		"at the limit":    {"gzip", compressed(gzip.NewWriter, largest), 200, largest, "None 524288"},
		"no compression":  {"UTF-8", "hello", 200, "hello", "UTF-8 5"},
		"empty":           {"gzip", "", 200, "", "gzip 0"},
		"above the limit": {encoding: "gzip", body: compressed(gzip.NewWriter, largest+"x"), status: 413},
		"cut off":         {encoding: "gzip", body: hello[:len(hello)-1], status: 400},
		"followed":        {encoding: "gzip", body: hello + "garbage", status: 400},
		"brotli":          {encoding: "br", body: "hello", status: 415},
		"twice":           {encoding: "gzip, gzip", body: compressed(gzip.NewWriter, hello), status: 415},
	} {
		r := w.do("POST", "/", c.body, "Content-Encoding: "+c.encoding)
		if r.StatusCode != c.status || r.Header.Get("X-Seen") != c.seen {
			t.Errorf("%s: %d with %q, want %d with %q", name, r.StatusCode, r.Header.Get("X-Seen"), c.status, c.seen)
		} else if c.status == 200 && r.body != c.want {
			t.Errorf("%s: the handler got %.80q", name, r.body)
		}
	}
	wantBody(t, w.send(rawChunked("/", "1", hello, "Content-Encoding: gzip")).response(), "hello")

	raw := startPythonTemplate(t, pythonEcho, "RAW_BODY=true")
	wantBody(t, raw.do("POST", "/", hello, "Content-Encoding: gzip"), hello)
}

//test:slow
func TestPythonTemplateGetsOnlyWholeBodies(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, pythonEcho)
	wantStatus(t, w.send(rawHead("POST", "/large", "1", "Content-Length: 33554433")).response(), 413)
	for framing, start := range map[string]string{"Content-Length: 200000": "", "Transfer-Encoding: chunked": "186a0\r\n"} {
		w.waitMetric("http_requests_in_flight", 0)
		c := w.send(rawHead("POST", "/cut", "1", framing) + start + strings.Repeat("x", 100000))
		w.waitMetric("http_requests_in_flight", 1)
		c.Close()
	}
	wantBody(t, w.do("POST", "/whole", "x"), "x")
	if log := w.FinalLog(); strings.Count(log, "called") != 1 || strings.Contains(log, "Traceback") {
		t.Errorf("want one call and no exception:\n%s", log)
	}
}

//test:slow
func TestPythonTemplateLeavesTheStopToTheHandler(t *testing.T) {
	t.Parallel()
	const listener = `
atexit.register(print, "saved")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
`
	for name, handle := range map[string]string{
		"def":       "def handle(event, context): return work()",
		"async def": "async def handle(event, context): return await asyncio.to_thread(work)",
	} {
		source := `
import asyncio, atexit, os, signal, sys, time

def work():
    print("working")
    while not os.path.exists(os.environ["GATE"]):
        time.sleep(0.01)
    return f"done, listens: {callable(signal.getsignal(signal.SIGTERM))}"
` + handle
		t.Run(name+" finishes its request", func(t *testing.T) {
			t.Parallel()
			gate := filepath.Join(t.TempDir(), "gate")
			w := startPythonTemplate(t, source, "GATE="+gate)
			request := w.begin("POST", "/", "")
			w.WaitLog("working\n")
			w.Signal(sigterm)
			w.waitListenerClosed()
			writeFile(t, gate, "")
			wantBody(t, request.response(), "done, listens: False")
			w.wantExit(0)
		})
		t.Run(name+" saves", func(t *testing.T) {
			t.Parallel()
			w := startPythonTemplate(t, source+listener, "GATE=/")
			wantBody(t, w.do("POST", "/", ""), "done, listens: True")
			w.Signal(sigterm)
			w.wantExit(0)
			w.WaitLog("saved\n")
		})
	}
}

//test:slow
func TestPythonTemplateHasTheWholeRequestInTheAttributesOfItsEvent(t *testing.T) {
	t.Parallel()
	w := startPythonTemplate(t, `
import pickle

def handle(event, context):
    fields = vars(pickle.loads(pickle.dumps(event)))
    return f"{sorted(fields)} {fields['headers']['content-length']}"
`)
	wantBody(t, w.do("POST", "/", "abc"), "['body', 'headers', 'method', 'path', 'query'] 3")
}
