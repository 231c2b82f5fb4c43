package local

import (
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func FuzzLegacyEvent(f *testing.F) {
	for _, text := range []string{"forwarding requests to the handler at [::1]:80; it also", "not ready after 5s: x", "stderr: killing it"} {
		f.Add("2026/01/02 03:04:05 " + text)
	}
	f.Fuzz(func(t *testing.T, line string) {
		if e := legacyEvent(line); e.Port < 0 || e.Port != 0 && e.Seconds != 0 {
			t.Errorf("%+v", e)
		}
	})
}

// The lines are those that versions without events write.
func TestLegacyEvents(t *testing.T) {
	t.Parallel()
	const at = "2026/01/02 03:04:05 "
	for line, want := range map[string]contract.Event{
		at + "Listening on port: 10001":         {Kind: "listening"},
		at + "Metrics listening on port: 10002": {},
		at + `Forking: node, arguments: ["a"]`:  {Kind: "starting"},
		at + "upstream_url is not set: starting the handler with PORT=80, and waiting for the port that it opens": {Kind: "starting", Port: 80},

		at + "forwarding requests to the handler at [::1]:81; it also listens on 127.0.0.1:9 (HTTP)": {Kind: "serving", Port: 81},
		`{"time":"x","level":"INFO","msg":"forwarding requests to the handler at 127.0.0.1:82"}`:     {Kind: "serving", Port: 82},
		at + "stderr: forwarding requests to the handler at 127.0.0.1:83":                            {},
		`{"time":"x","msg":"forwarding requests to the handler at 127.0.0.1:84","stream":"stderr"}`:  {},

		at + "not ready after 1m20s: found no TCP port of the handler": {Kind: "waiting", Seconds: 80},
		at + "not ready after 5s: the handler listens only on [::1]:9229 (debugger); to use one of these, set upstream_url=http://HOST:PORT": {
			Kind: "waiting", Seconds: 5, Unusable: "[::1]:9229 (debugger)"},
		at + "not ready after 10s: refused (upstream_url=http://a); the handler listens elsewhere, so set upstream_url=http://b or http://c": {
			Kind: "waiting", Seconds: 10, Elsewhere: "http://b or http://c"},

		at + "POST / - 500 - ContentLength: 14B (0.0021s)": {Kind: "failure"},
		at + "POST / - 200 - ContentLength: 14B (0.0021s)": {},
		at + "stderr: sh: x: command not found":            {},
	} {
		got := legacyEvent(line)
		if got.Text = ""; got != want {
			t.Errorf("%s: got %+v, want %+v", line, got, want)
		}
	}
}
