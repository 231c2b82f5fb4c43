package fwatchdog_test

import (
	"path/filepath"
	"strings"
	"testing"
)

// nodeStopBeginnings are the first lines of handlers for which SIGTERM works differently.
var nodeStopBeginnings = map[string]string{
	"plain":           "",
	"with a child":    `require("node:child_process");`,
	"with a listener": `process.on("SIGTERM", () => console.log("saved"));`,
}

// An open tab must not hold a restart until SIGKILL, which the tests' kill_grace puts off.
//
//test:slow
func TestNodeTemplateDoesNotWaitForAnEndlessStream(t *testing.T) {
	for name, beginning := range nodeStopBeginnings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, _ := nodeTemplateWith(t, "handler.js", beginning+`module.exports = (event, context) => event.path === "/pid" ? process.pid :
				context.headers({ "Content-Type": "text/event-stream" }).succeed(new ReadableStream())`, "handler_max_requests=3").start(t)
			tab := w.open(200, "/")
			mcp := w.send(rawPost("/", "mcp", "{}", "Mcp-Method: subscriptions/listen"))
			if !mcp.begins(200) {
				t.Fatal("the stream of MCP has not begun")
			}
			first := w.do("GET", "/pid", "").body
			eventually(t, "the handler restarts", func() bool { return w.do("GET", "/pid", "").body != first })
			if rest := tab.rest(); strings.HasSuffix(rest, "0\r\n\r\n") {
				t.Errorf("the cut stream looks complete: %q", rest)
			}
			if name == "with a listener" {
				w.WaitLog("saved\n")
			}
		})
	}
}

//test:slow
func TestNodeTemplateEndsAtSIGTERMAlthoughItsEventLoopHangs(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", `module.exports = () => { setImmediate(() => { console.log("hanging"); for (;;); }) }`).start(t)
	w.do("GET", "/", "")
	w.WaitLog("hanging\n")
	w.Signal(sigterm)
	w.wantExit(0)
}

// A child that catches SIGTERM makes fwatchdog send it early. A stream that answers a POST is a request like any other.
//
//test:slow
func TestNodeTemplateFinishesARequestThatRunsAChild(t *testing.T) {
	t.Parallel()
	gate := filepath.Join(t.TempDir(), "gate")
	w, _ := nodeTemplateWith(t, "handler.js", `const { spawn } = require("node:child_process");
		module.exports = (event, context) => context.headers({ "Content-Type": "text/event-stream" }).succeed(
			spawn("sh", ["-c", 'trap exit TERM; echo begin; until [ -e "$GATE" ]; do sleep 0.01; done; echo end']).stdout)`,
		"GATE="+gate, "FLY_MACHINE_ID=1").start(t) // Fly has the shortest deadlines
	c := w.beginStream("POST", "/")
	w.Signal(sigterm)
	w.WaitLog("so that it can save its data")
	writeFile(t, gate, "")
	c.wantEnd("end", true)
	w.wantExit(0)
}
