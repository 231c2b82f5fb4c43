package main_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestUpIsBrief(t *testing.T) {
	t.Parallel()
	const stack = `functions:
  talk:
    fprocess: sh -c 'echo 2020/01/01 10:00:00 my own line >&2'
    environment: {prefix_logs: "false"}
    annotations: {weir/zero: "true"}
  fail: {fprocess: "false", environment: {max_inflght: 2}}
  echo: {fprocess: cat, environment: {max_body: 1}}
  broken: {lang: static, handler: absent}
`
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t))
	p.Write("stack.yaml", stack)
	p.Args = []string{"up"}
	p.Launch().Ready()
	p.WaitLog("  talk  " + p.URL + "/function/talk  http://talk.localhost:")
	p.get("/function/talk").check(t, http.StatusOK)
	p.WaitLog("weir | talk: starting\n")
	p.WaitLog(" | 2020/01/01 10:00:00 my own line\n")
	p.get("/function/fail").check(t, http.StatusInternalServerError)
	p.WaitLog(" | GET / - 500")
	p.WaitLog("did you mean max_inflight?")
	if _, err := p.do("POST", "/function/echo", strings.NewReader("too large")); err != nil {
		t.Fatal(err)
	}
	p.WaitLog(" | POST / - 413")
	p.get("/function/broken").check(t, http.StatusNotFound, "broken does not build")
	p.get("/function/broken", "X-Forwarded-For: 203.0.113.1").check(t, http.StatusNotFound, "no such function")

	p.Write("stack.yaml", stack+"  added: {fprocess: cat}\n")
	p.WaitLog("weir | stack reloaded\n")
	p.WaitLog("  added  " + p.URL + "/function/added")
	log := p.FinalLog()
	for _, noise := range []string{"level=", "faas-cli", "GET / - 200", "Version: "} {
		if strings.Contains(log, noise) {
			t.Errorf("the output has %q:\n%s", noise, log)
		}
	}
}
