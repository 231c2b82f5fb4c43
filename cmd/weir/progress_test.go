package main_test

import (
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestScriptReportsProgress(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	t.Parallel()
	p := newLocal(t, "functions:\n  f: {fprocess: sh job.sh, environment: {exec_timeout: 5m, write_timeout: 5m}}\n  env: {fprocess: env}\n", "WEIR_DATA_DIR=data")
	p.Write("job.sh", `echo "$Http_X_Weir_Progress_Url" >url
curl -s -d "<b>frame</b> 1200 of 5000" "$Http_X_Weir_Progress_Url"
until [ -e end ]; do sleep 0.05; done`)
	p.Launch().Ready()
	id := p.submitAccepted("f", "")
	location := "/async-call/" + id
	p.Until("the report is shown", func() bool { return strings.Contains(p.get(location).text, `1200 of 5000","ageSeconds":`) })
	newTerminal(t, p.Dir).run("calls show "+id, 0, `^Progress: +<b>frame</b> 1200 of 5000 \(\w+ ago\)$`)

	written, _ := os.ReadFile(filepath.Join(p.Dir, "url"))
	origin, token, _ := strings.Cut(strings.TrimSpace(string(written)), "/weir-progress/")
	if origin == p.URL {
		t.Errorf("reports go to %s, which in a container may be the function itself", origin)
	}
	gateway, path := p.URL, "/weir-progress/"+token
	p.URL = origin
	p.get("/function/env").check(t, http.StatusNotFound)
	p.URL = gateway
	p.request("POST", path, strings.Repeat("x", 5000)).check(t, http.StatusNoContent)
	p.get(location).check(t, http.StatusOK, `"text":"`+strings.Repeat("x", 200)+`",`)

	p.Write("end", "")
	p.Until("the call has ended", func() bool { return strings.Contains(p.get(location).text, `"succeeded"`) })
	p.request("POST", path, "late").check(t, http.StatusNotFound)
	if text := p.get(location).text; strings.Contains(text, "progress") {
		t.Errorf("after the end: %s", text)
	}
	if text := p.get("/function/env", "X-Weir-Progress-Url: http://127.0.0.1:1/").text; strings.Contains(text, "Progress_Url") {
		t.Errorf("a client has chosen the handler's URL:\n%s", text)
	}
}

// A handler in a container can replace the URL's host with the address at which it reaches weir.
func TestProgressPortHasTheAddressesOfTheGateway(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs a second address on loopback")
	}
	t.Parallel()
	for listen, wantOpen := range map[string]bool{":0": true, "127.0.0.1:0": false} {
		p := newLocal(t, "functions: {f: {fprocess: sh job.sh}}", "WEIR_DATA_DIR=data", "WEIR_LISTEN="+listen)
		p.Write("job.sh", `echo "$Http_X_Weir_Progress_Url" >new; mv new url`)
		p.Launch().Ready()
		p.submitAccepted("f", "")
		var written []byte
		p.Until("the handler has its URL", func() bool {
			written, _ = os.ReadFile(filepath.Join(p.Dir, "url"))
			return len(written) > 0
		})
		progress, err := url.Parse(strings.TrimSpace(string(written)))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := net.Dial("tcp", "127.0.0.2:"+progress.Port())
		if err == nil {
			_ = conn.Close()
		}
		if (err == nil) != wantOpen {
			t.Errorf("with WEIR_LISTEN=%s, a connection to another address has the error %v", listen, err)
		}
	}
}
