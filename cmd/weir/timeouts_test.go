package main_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// The status of a call names the limit that has ended it, also if the response had begun.
//
//test:slow
func TestCallStatusNamesTheLimit(t *testing.T) {
	t.Parallel()
	entry := func(name, command, environment string) string {
		return "  " + name + ":\n    fprocess: " + command + "\n    environment: {" + environment + "}\n" +
			"    annotations: {com.openfaas.retry.attempts: \"1\"}\n"
	}
	p := startAsync(t, "functions:\n"+
		entry("silent", "sleep 1000", "mode: streaming, exec_timeout: 200ms")+
		entry("begun", "sh -c 'echo a; exec sleep 1000'", "mode: streaming, write_timeout: 300ms")+
		entry("classic", "sleep 1000", "mode: classic, exec_timeout: 200ms")+
		entry("unset", "sleep 1000", "mode: streaming")+
		entry("env", "env", "mode: streaming"),
		"WEIR_ASYNC_MAX_TIME=2s", "WEIR_CLIENT_TIMEOUT=1s")
	const header = contract.HeaderAsyncTimeout + ": 1ns"
	calls := map[string]string{}
	for name, want := range map[string]string{
		"silent": "exec_timeout of 200ms exceeded", "begun": "write_timeout of 300ms exceeded",
		"classic": "exec_timeout of 200ms exceeded", "unset": "WEIR_ASYNC_MAX_TIME",
	} {
		calls[p.submitAccepted(name, "", header)] = want
	}
	// With the client's header, fwatchdog would end these requests at once.
	p.get("/function/env", header).check(t, http.StatusOK)
	call := p.waitEnded(p.submitAccepted("env", "", header))
	if call.Code != http.StatusOK || strings.Contains(string(call.Result.Body), "Async_Max_Time") {
		t.Errorf("%+v", call)
	}
	const stalled = "POST /function/env HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 2\r\n\r\na"
	if got := p.raw(false, stalled); !strings.Contains(got, "WEIR_CLIENT_TIMEOUT of 1s exceeded") {
		t.Errorf("response to a client that stops sending: %q", got)
	}
	for id, want := range calls {
		if call := p.waitEnded(id); !strings.Contains(call.Reason, want) {
			t.Errorf("reason %q, want %q", call.Reason, want)
		}
	}
	p.WaitLog("WEIR_ASYNC_MAX_TIME of 2s exceeded")
}
