package main_test

import (
	"net/http"
	"os"
	"strings"
	"testing"
)

//test:slow
func TestOverloadedServerRunsOnceAndNamesTheSetting(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for setting, start := range map[string]func(*testing.T) *program{
		"weir/max": func(t *testing.T) *program {
			return startLocal(t, "functions: {f: {fprocess: "+self+", environment: {mode: http, max_inflight: 1, "+handlerMark+": 1}}}")
		},
		"--max-replicas": func(t *testing.T) *program {
			return newRun(t, "--max-inflight", "1", "--", "env", handlerMark+"=1", self).launchRun()
		},
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			p := start(t)
			p.get("/function/f").check(t, http.StatusOK)
			p.Until("the status names the setting", func() bool {
				defer p.startRequests(8, "/function/f?ms=100")()
				return strings.Contains(p.get("/system/function/f").text, "but the maximum is 1 until you set "+setting)
			})
			p.get("/system/function/f").check(t, http.StatusOK, `"replicas":1,`)
			p.WaitLog("To allow copies of the server, set " + setting)
		})
	}
}
