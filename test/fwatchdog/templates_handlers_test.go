package fwatchdog_test

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// withHandler returns a template with other files in function/: name, text, name, text …
// It executes no RUN with them.
func withHandler(t *testing.T, name string, files ...string) *image {
	t.Helper()
	tpl := templates[slices.IndexFunc(templates, func(tpl template) bool { return tpl.name == name })]
	function := tpl.build(t)
	for i := 0; i < len(files); i += 2 {
		writeFile(t, function.path("function/"+files[i]), files[i+1])
	}
	return function
}

func TestShellTemplateRespectsInterpreter(t *testing.T) {
	t.Parallel()
	bash := interpreter(t, "bash")
	function := withHandler(t, "bash-streaming")
	w, _ := function.start(t)
	// Where sh is bash, it runs in POSIX mode.
	const script = "\ncase ${SHELLOPTS:-posix} in *posix*) printf sh ;; *errexit*) printf 'bash -e' ;; *) printf bash ;; esac; cat #"
	for line, want := range map[string]string{
		"#!" + bash:                      "bash",
		"#! " + bash + " -e ":            "bash -e",
		"#!" + bash + " # a comment":     "bash",
		"#!/usr/bin/env bash":            "bash",
		"#!/usr/bin/env -S A=1 bash -eu": "bash -e",
		"# " + bash:                      "sh",
		"":                               "sh",
		"#!":                             "sh",
		"#!" + bash + " -e\r":            "sh",
		"#!/missing/bash":                "sh",
		"#!/usr/bin/env missing-shell":   "sh",
		"#!/bin/ba?h":                    "sh",
		"#!$(echo bash)":                 "sh",
	} {
		writeFile(t, function.path("function/handler.sh"), line+script)
		if r := w.do("POST", "/", " body"); r.StatusCode != 200 || r.body != want+" body" {
			t.Errorf("%q: %d %q, want %s", line, r.StatusCode, r.body, want)
		}
	}
}

//test:slow
func TestNodeTemplateLoadsModules(t *testing.T) {
	t.Parallel()
	function := withHandler(t, "node")
	const module, commonJS = `{"type": "module"}`, `{}`
	for _, c := range []struct{ manifest, file, text string }{
		{module, "handler.js", `export default () => "ok"`},
		{module, "handler.js", `const text = await Promise.resolve("ok"); export default () => text`},
		{commonJS, "handler.mjs", `export default () => "ok"`},
		{commonJS, "handler.js", `Object.defineProperty(exports, "__esModule", {value: true}); exports.default = () => "ok"`},
		{commonJS, "handler.js", `module.exports = () => module.parent ? "ok" : "main"; module.exports.default = () => "other"`},
	} {
		writeFile(t, function.path("function/package.json"), c.manifest)
		if err := os.RemoveAll(function.path("function/handler.js")); err != nil {
			t.Fatal(err)
		}
		writeFile(t, function.path("function/"+c.file), c.text)
		w, _ := function.start(t)
		if r := w.do("GET", "/", ""); r.body != "ok" {
			t.Errorf("%s: %d %q", c.text, r.StatusCode, r.body)
		}
	}
	for text, manifest := range map[string]string{
		`export const handle = () => "ok"`:                        module,
		`exports.handle = () => "ok"; setInterval(() => {}, 1e3)`: commonJS,
	} {
		writeFile(t, function.path("function/package.json"), manifest)
		writeFile(t, function.path("function/handler.js"), text)
		w, _ := function.launch(t)
		w.WaitLog("handler.js exports no function")
		w.wantExit(1)
	}
}

// pythonResults returns the value of the expression in the request.
const pythonResults = `
import dataclasses, datetime, decimal, io, threading, uuid
from http import HTTPStatus

@dataclasses.dataclass
class Point:
    x: int

go_on = threading.Event()

def chunks(*all):
    for chunk in all:
        yield chunk() if callable(chunk) else chunk

async def later():
    pass

def handle(event, context):
    return eval(event.body)
`

type pythonResult struct {
	expression   string
	status       int
	body, header string
}

func checkResults(t *testing.T, w *fwatchdog, results []pythonResult) {
	t.Helper()
	for _, r := range results {
		t.Run(r.expression, func(t *testing.T) {
			exchange{"POST", "/", r.expression, "text/plain", r.status, r.body, r.header}.check(t, w)
		})
	}
}

//test:slow
func TestPythonTemplateResults(t *testing.T) {
	t.Parallel()
	function := withHandler(t, "python3-http", "handler.py", pythonResults)
	function.env = append(function.env, "fprocess="+interpreter(t, "python3")+" -S index.py") // without Flask
	w, _ := function.start(t)
	const failed, text = "the function failed\n", "Content-Type: text/plain; charset=utf-8"
	checkResults(t, w, []pythonResult{
		{`{"error": "no"}, 401`, 401, `{"error": "no"}`, "Content-Type: application/json"},
		{`{"body": 1}, HTTPStatus.CREATED, {"X-One": "1"}`, 201, `{"body": 1}`, "X-One: 1"},
		{`"<p>", [("content-type", "text/html")]`, 200, "<p>", "Content-Type: text/html"},
		{`b"gone", "410 GONE"`, 410, "gone", ""},
		{`"a", {"Set-Cookie": ["a=1", "b=2"]}`, 200, "a", "Set-Cookie: a=1"},
		{`None, 204`, 204, "", ""},
		{`"x", 200, {"X-Bad": "a\nb"}`, 500, failed, ""},
		{`chunks("é", "", b"b")`, 200, "éb", text},
		{`chunks(), 202`, 202, "", ""},
		{`{"statusCode": 201, "body": io.BytesIO(b"a\nb")}`, 201, "a\nb", ""},
		{`chunks(lambda: 1 / 0)`, 500, failed, ""},
		{`chunks({})`, 500, failed, ""},
		{`[uuid.UUID(int=1), decimal.Decimal("1.10"), datetime.date(2020, 1, 2), datetime.datetime.fromisoformat("2020-01-02T03:04:05+01:00"), Point(1)]`, 200,
			`["00000000-0000-0000-0000-000000000001", "1.10", "Thu, 02 Jan 2020 00:00:00 GMT", "Thu, 02 Jan 2020 02:04:05 GMT", {"x": 1}]`, ""},
		{`object()`, 500, failed, ""},
		{`{"body": handle}`, 500, failed, ""},
		{`{"body": later()}`, 500, failed, ""},
		{`[object()]`, 500, failed, ""},
		// Values with a text of their own.
		{`640, 480`, 200, "(640, 480)", text},
		{`"Ann", 30`, 200, "('Ann', 30)", text},
		{`True, {"id": 1}`, 200, "(True, {'id': 1})", text},
		{`"a", {"first name": "b"}`, 200, "('a', {'first name': 'b'})", text},
		{`"a", ["b"]`, 200, "('a', ['b'])", text},
		{`{"body": ("a", 404)}`, 200, "('a', 404)", text},
		{`type("Soup", (), {"__getattr__": lambda *_: None, "__str__": lambda _: "<p>"})()`, 200, "<p>", text},
		{`Point(1)`, 200, "Point(x=1)", text},
		{`datetime.date(2020, 1, 2)`, 200, "2020-01-02", text},
		{`"<object at 0x1>"`, 200, "<object at 0x1>", text},
	})
	w.WaitLog("handle returned <object object at 0x")

	// The response begins while the generator waits, and is aborted when it fails.
	r, err := http.Post("http://"+w.Addr, "", strings.NewReader(`chunks("a", lambda: "late" if not go_on.wait(60) else 1 / 0)`))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	w.do("POST", "/", "go_on.set()")
	if body, err := io.ReadAll(r.Body); string(body) != "a" || err == nil {
		t.Errorf("a generator that fails: %q, %v; want the first chunk and an error", body, err)
	}
}

func pythonWithFlask(t *testing.T) string {
	t.Helper()
	for _, python := range []string{interpreter(t, "python3"), "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import flask").Run() == nil {
			return python
		}
	}
	t.Skip("Flask is not installed")
	return ""
}

//test:slow
func TestPythonTemplateWithFlask(t *testing.T) {
	t.Parallel()
	function := withHandler(t, "python3-http", "handler.py", "import flask"+pythonResults, "page.html", "<p>")
	function.env = append(function.env, "fprocess="+pythonWithFlask(t)+" index.py")
	w, _ := function.start(t)
	checkResults(t, w, []pythonResult{
		{`flask.Response("no", 403, {"X-One": "1"})`, 403, "no", "X-One: 1"},
		{`flask.jsonify(a=1), 201`, 201, "{\"a\":1}\n", "Content-Type: application/json"},
		{`flask.make_response("a"), {"Content-Type": "x/y"}`, 200, "a", "Content-Type: x/y"},
		{`{"statusCode": 202, "body": flask.jsonify(1)}`, 202, "1\n", ""},
		{`flask.send_file("function/page.html")`, 200, "<p>", "Content-Type: text/html; charset=utf-8"},
		{`flask.send_file(io.BytesIO(b"png"), "image/png")`, 200, "png", "Content-Type: image/png"},
		{`flask.Response(chunks("a", lambda: flask.request.method))`, 200, "aPOST", ""},
		{`flask.abort(flask.Response("no", 401))`, 401, "no", ""},
		{`"plain"`, 200, "plain", "Content-Type: text/plain; charset=utf-8"},
	})
	wantStatus(t, w.do("POST", "/", `flask.abort(404)`), 404)
	if r := w.do("GET", "/", `flask.send_file("function/page.html")`); len(r.Header["Date"]) != 1 {
		t.Errorf("a file has the dates %q", r.Header["Date"])
	}
	// A handler may push the context of its own app, and leave it there.
	wantBody(t, w.do("POST", "/", `flask.Flask("own").app_context().push() or flask.current_app.name`), "own")
	if log := w.FinalLog(); strings.Contains(log, "Traceback") {
		t.Errorf("the server has failed:\n%s", log)
	}
}
