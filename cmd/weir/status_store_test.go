package main_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

//test:slow
func TestWaitingCallbacksAndMissingFunctionsAreShown(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer receiver.Close()
	p := startAsync(t, "functions:\n  parse: {fprocess: cat}\n", "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_HOSTS=weir.test")
	p.waitEnded(p.submitAccepted("parse", "x", "X-Callback-Url: "+receiver.URL))
	p.waitEnded(p.submitAccepted("parse", "x", "X-Callback-Url: http://weir.test/async-function/stoer"))
	const missing, callback = "1 call waits for the function stoer, which does not exist", "1 callback waits; the oldest goes from parse to 127.0.0.1"
	c := newTerminal(t, p.Dir)
	for _, command := range []string{"status", "status parse", "calls"} {
		if out, err := c.command(command).CombinedOutput(); err != nil || !strings.Contains(string(out), missing) || !strings.Contains(string(out), callback) {
			t.Errorf("weir %s: %v; want both notes in\n%s", command, err, out)
		}
	}
	c.run("status stoer", 1, missing)
	for _, command := range []string{"calls", "calls stoer"} {
		c.run(command, 0, `stoer\S* +queued .*its function does not exist`)
	}
	p.WaitLog(missing)
	c.run("calls cancel --all stoer", 0, "1 call canceled")
}
