package main_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func (s submitTest) respond(before func(r *http.Request, body string) int) {
	s.server.before.Store(&before)
}

//test:slow
func TestRetryFailedFinishesTheRest(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t, "WEIR_ASYNC_RESULT_SIZE=50", "WEIR_ASYNC_MAX_BODY=1Ki")
	s.respond(func(_ *http.Request, body string) int { return map[string]int{"unpaid": 402, "resent": 402}[body] })
	s.write("in", "good\nunpaid\nresent\nbad 00\n"+strings.Repeat("x", 51)+"\n"+strings.Repeat("x", 2000))
	s.run(submitToFile+" --with-input", 1, `is the first that has failed: the function answered 40.; the response begins: \w+`,
		`1 succeeded, 5 did not \(2 with status 402, 1 cut, 1 rejected, 1 with status 400\)`, "repeat the command with --retry-failed")
	s.server.before.Store(nil)
	s.server.runs.Store(0)
	s.run("calls retry "+s.results()[3].ID, 0)
	s.weir.Until("the dead letter has run", func() bool { return strings.Count(s.run("calls", 0), "\n") == 3 })

	lines := []string{"good", "unpaid", "resent", "better", "short", "shorter"}
	s.write("in", strings.Join(lines[:3], "\n"))
	s.run(submitToFile+" --retry-failed", 1, "changed at line 4 .* restore it")
	s.write("in", "changed\n")
	s.run(submitToFile+" --retry-failed", 1, "changed at line 1")
	s.write("in", strings.Join(lines, "\n"))
	s.run(submitToFile, 1, "changed at line 4 .* add --retry-failed")
	s.server.gate.Lock()
	killed := programtest.Start(t, s.command(submitToFile+" --retry-failed"))
	s.weir.Until("the failures have left the file", func() bool { return len(s.results()) == 2 })
	killed.Kill()
	s.server.gate.Unlock()
	s.run(submitToFile+" --retry-failed", 0)
	for i, line := range lines {
		if r := s.results()[i+1]; r.State != "succeeded" || *r.Response != line || string(r.Input) != `"`+line+`"` {
			t.Errorf("line %d: got %+v", i+1, r)
		}
	}
	if left, runs := s.run("calls", 0), s.server.runs.Load(); left != "" || runs != 5 {
		t.Errorf("got %d runs, want 5; these calls are left:\n%s", runs, left)
	}
}

//test:slow
func TestHandlerMayForwardItsHeaders(t *testing.T) {
	t.Parallel()
	s := newSubmitTest(t)
	s.respond(func(r *http.Request, body string) int {
		if body == "part" || body == "once" {
			return 0
		}
		var headers []string
		for _, name := range []string{"Idempotency-Key", "X-Call-Id", "X-Weir-Delivery"} {
			headers = append(headers, name+": "+r.Header.Get(name))
		}
		s.weir.waitEnded(s.weir.submitAccepted("f", "once", headers...))
		if r.Header.Get("X-Retry") == "0" {
			return http.StatusInternalServerError
		}
		for range 3 {
			s.weir.waitEnded(s.weir.submitAccepted("f", "part", headers...))
		}
		return http.StatusBadRequest
	})
	s.write("in", "a\n")
	if out, err := s.command(submitToFile + " --no-wait").CombinedOutput(); err != nil || !strings.Contains(string(out), "Each result is kept for 24h") {
		t.Errorf("--no-wait: %v\n%s", err, out)
	}
	s.write("in", "a\nb\n")
	s.run(submitToFile, 1, "0 succeeded, 2 did not")
	if runs := s.server.runs.Load(); runs != 8 {
		t.Errorf("%d parts have run, want 8", runs)
	}
}

//test:slow
func TestSubmitShowsRetries(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n  f: {fprocess: sh -c 'echo no database; exit 1', environment: {mode: serializing}, annotations: {weir/retry-min-wait: 1m}}\n")
	c := newTerminal(t, p.Dir)
	c.stdin = "name\na\nb\n"
	client := programtest.Start(t, c.command("calls submit f --format csv"))
	defer client.Kill()
	for _, text := range []string{"waits for a retry: the function answered 500: exit status 1", "0 of 2 done, 0 failed, 2 retrying"} {
		p.Until("the command prints "+text, func() bool { return strings.Contains(client.Log.String(), text) })
	}
	c.run("calls submit f .", 1, "is a folder")
}
