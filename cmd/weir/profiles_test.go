package main_test

import (
	"encoding/base64"
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func loginAsAdmin(password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+password))
}

func TestProfilesNeedThePassword(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, scaledToZero))
	login := loginAsAdmin(programtest.WeirPassword)
	p.get("/debug/pprof/heap", login).check(t, http.StatusNotFound)

	p.URL = strings.TrimSuffix(p.MetricsURL, "/metrics") + "/debug/pprof"
	const gzipMagic = "\x1f\x8b"
	for path, want := range map[string]string{
		"/": "goroutine", "/heap": gzipMagic, "/profile?seconds=1": gzipMagic,
		"/goroutine?debug=2": "server.(*Server).Run", "/trace?seconds=0.01": " trace",
	} {
		p.get(path).check(t, http.StatusUnauthorized)
		p.get(path, loginAsAdmin("wrong")).check(t, http.StatusUnauthorized)
		p.get(path, login).check(t, http.StatusOK, want)
	}
	p.get("/cmdline", login).check(t, http.StatusNotFound)
}

func TestNoProfilesWithoutAPassword(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, scaledToZero), "WEIR_BASIC_AUTH_PASSWORD=", "HOME=/dev/null")
	p.WaitLog("none can be stored")
	p.URL = strings.TrimSuffix(p.MetricsURL, "/metrics")
	p.get("/debug/pprof/heap").check(t, http.StatusUnauthorized)
	p.get("/debug/pprof/heap", loginAsAdmin("")).check(t, http.StatusUnauthorized)
}
