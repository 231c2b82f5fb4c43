package fwatchdog_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// stopHandlers answer when the file GATE exists. They print "working" before that. LISTEN is replaced by listener, which
// prints "signal", and exits when it has saved, for which it waits for the file SAVE.
var stopHandlers = []struct{ template, file, source, listener string }{
	{"node", "handler.js", `const { existsSync } = require("fs");
require("child_process"); // otherwise SIGTERM simply ends the process
const until = async (file) => { while (!existsSync(process.env[file])) await new Promise((r) => setTimeout(r, 10)) };
setInterval(() => {}, 1000);
LISTEN
module.exports = async () => { console.log("working"); await until("GATE"); return "done" }`,
		`process.once("SIGTERM", async () => { console.log("signal"); await until("SAVE"); console.log("saved"); process.exit() })`},
}

// The handler gets its signal during a request, as it does when the platform's time runs out.
//
//test:slow
func TestTemplatesFinishTheirRequests(t *testing.T) {
	for _, h := range stopHandlers {
		for name, listener := range map[string]string{"plain": "", "with a listener": h.listener} {
			t.Run(h.template+"/"+name, func(t *testing.T) {
				t.Parallel()
				tpl := templates[slices.IndexFunc(templates, func(tpl template) bool { return tpl.name == h.template })]
				context := tpl.buildContext(t)
				writeFile(t, filepath.Join(context, "function", h.file), strings.Replace(h.source, "LISTEN", listener, 1))
				gate, save := filepath.Join(t.TempDir(), "gate"), filepath.Join(t.TempDir(), "save")
				function := tpl.buildFrom(t, context)
				function.env = append(function.env, "GATE="+gate, "SAVE="+save, "shutdown_timeout=1ms", "kill_grace=1h")
				w, _ := function.start(t)
				request := w.begin("POST", "/", "")
				w.WaitLog("working\n")
				w.Signal(sigterm)
				w.WaitLog("aborting 1 requests")
				if listener != "" {
					w.WaitLog("signal\n")
				}
				writeFile(t, gate, "")
				wantBody(t, request.response(), "done")
				writeFile(t, save, "")
				w.wantExit(0)
				if saved := strings.Contains(w.FinalLog(), "saved\n"); saved != (listener != "") {
					t.Errorf("the handler has saved: %t", saved)
				}
			})
		}
	}
}

//test:slow
func TestTemplatesDoNotWaitForAHungRequestWithoutAClient(t *testing.T) {
	for _, h := range stopHandlers {
		t.Run(h.template, func(t *testing.T) {
			t.Parallel()
			tpl := templates[slices.IndexFunc(templates, func(tpl template) bool { return tpl.name == h.template })]
			context := tpl.buildContext(t)
			writeFile(t, filepath.Join(context, "function", h.file), strings.Replace(h.source, "LISTEN", "", 1))
			function := tpl.buildFrom(t, context)
			function.env = append(function.env, "GATE=/missing", "kill_grace=1h")
			w, _ := function.start(t)
			client := w.send(rawPost("/", "hung", "unread"))
			w.WaitLog("working\n")
			client.Close()
			w.Signal(sigterm)
			w.wantExit(0)
		})
	}
}
