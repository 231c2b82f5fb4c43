package fwatchdog_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// goStopHandler answers when the file GATE exists.
const goStopHandler = `package function
import ("fmt"; "net/http"; "os"; "time")
MORE
func Handle(w http.ResponseWriter, r *http.Request) {
	fmt.Println("working")
	for _, err := os.Stat(os.Getenv("GATE")); err != nil; _, err = os.Stat(os.Getenv("GATE")) { time.Sleep(10 * time.Millisecond) }
	fmt.Fprint(w, "done")
}`

// Go's runtime catches SIGTERM in every program. Only a handler that listens itself may get it while a request runs.
//
//test:slow
func TestGoTemplateFinishesItsRequests(t *testing.T) {
	for _, c := range []struct{ name, more, atDeadline string }{
		{"plain", "", "does not handle the signal"},
		{"with an unused import", `import _ "os/signal"`, "does not handle the signal"},
		{"with a listener", `import ("context"; "os/signal"; "syscall")
func init() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() { <-ctx.Done(); fmt.Println("saved"); time.AfterFunc(time.Hour, stop) }()
}`, "stdout: saved"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			tpl := templates[slices.IndexFunc(templates, func(tpl template) bool { return tpl.name == "golang-http" })]
			context := tpl.buildContext(t)
			writeFile(t, filepath.Join(context, "function", "handler.go"), strings.Replace(goStopHandler, "MORE", c.more, 1))
			gate := filepath.Join(t.TempDir(), "gate")
			function := tpl.buildFrom(t, context)
			function.env = append(function.env, "GATE="+gate, "FLY_MACHINE_ID=1", "prefix_logs=true", "kill_grace=1ms")
			w, _ := function.start(t)
			request := w.begin("POST", "/", "")
			w.WaitLog("working\n")
			w.Signal(sigterm)
			w.WaitLog(c.atDeadline)
			writeFile(t, gate, "")
			wantBody(t, request.response(), "done")
		})
	}
}
