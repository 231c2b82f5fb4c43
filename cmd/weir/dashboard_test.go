package main_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/test/support/programtest"
)

// The port of the dashboard serves nothing without the password, and never the content of a function.
// test/browser tests the page.
func TestDashboardAccess(t *testing.T) {
	t.Parallel()
	addr := programtest.FreeAddr(t)
	p := startLocal(t, "functions:\n"+function(t, "f", nil, scaledToZero), "WEIR_DASHBOARD_LISTEN="+addr)
	p.URL = "http://" + addr
	login := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+programtest.WeirPassword))
	const script = "X-Weir-Dashboard: 1"

	for _, route := range []string{"GET /overview", "GET /system/function/f", "POST /wake-function/f", "DELETE /async-call/x"} {
		method, path, _ := strings.Cut(route, " ")
		p.request(method, path, "", script, "Authorization: Basic YWRtaW46").check(t, http.StatusUnauthorized)
		p.request(method, path, "", login).check(t, http.StatusForbidden)
	}
	for _, path := range []string{"/", "/static/app.js"} {
		p.get(path).check(t, http.StatusUnauthorized)
		p.get(path, login).check(t, http.StatusOK, "dashboard")
	}
	p.request("POST", "/wake-function/f", "", login, script, "Origin: http://"+p.Addr).check(t, http.StatusForbidden)
	p.get("/function/f", login, script).check(t, http.StatusNotFound)
	p.get("/function/f/../../system/function/f", login, script).check(t, http.StatusTemporaryRedirect)
	p.get("/system/function/f", login, script, "Host: f").check(t, http.StatusOK, `"name":"f"`)
	p.get("/overview", login, script).check(t, http.StatusOK, `"name":"f.default","replicas":0`)

	// Over plain HTTP to another machine, browsers send Origin, but not Sec-Fetch-Site.
	p.request("POST", "/wake-function/f", "", login, script, "Origin: http://"+addr).check(t, http.StatusNoContent)
}

//test:slow
func TestListAsyncCalls(t *testing.T) {
	t.Parallel()
	stopped := []string{`weir/stopped: "true"`}
	p := startAsync(t, "functions:\n"+function(t, "f", nil, stopped)+function(t, "g", nil, stopped))
	var want, got []string
	for range 5 {
		want = append(want, p.submitAccepted("f", ""))
		p.submitAccepted("g", "")
	}
	for after, more := uint64(0), true; more; more = after != 0 {
		var page queue.CallPage
		r := p.get(fmt.Sprint("/system/async-calls?function=f&limit=2&after=", after))
		if err := json.Unmarshal([]byte(r.text), &page); err != nil || len(page.Calls) > 2 {
			t.Fatalf("%s, %v", r.text, err)
		}
		for _, call := range page.Calls {
			got = append(got, call.ID)
		}
		after = page.Next
	}
	if !slices.Equal(got, want) {
		t.Errorf("calls %q, want %q", got, want)
	}
	p.get("/system/async-calls").check(t, http.StatusBadRequest, "function=NAME")
	p.get("/system/async-calls?function=other").check(t, http.StatusOK, `{"calls":[]}`)
}
