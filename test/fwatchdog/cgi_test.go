package fwatchdog_test

import (
	"crypto/rand"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func startCGI(t *testing.T, mode, command string, env ...string) *fwatchdog {
	t.Helper()
	return start(t, append(env, "mode="+mode, "cgi_response=true", "fprocess="+command, "PATH="+os.Getenv("PATH"))...).ready()
}

//test:slow
func TestCGIWithPHP(t *testing.T) {
	t.Parallel()
	php, script := interpreter(t, "php-cgi"), filepath.Join(t.TempDir(), "index.php")
	writeFile(t, script, `<?php
switch ($_SERVER['PATH_INFO']) {
case '/old': header('Location: /new'); break;
case '/fail': undefined();
default: http_response_code(201); setcookie('seen', 'yes'); echo "$_GET[a] $_POST[b] $_COOKIE[c]";
}`)
	for _, mode := range forkModes {
		w := startCGI(t, mode, php, "SCRIPT_FILENAME="+script)
		form, err := client.Post(w.URL+"/?a=1", "application/x-www-form-urlencoded", io.MultiReader(strings.NewReader("b=chunked")))
		if err != nil {
			t.Fatal(err)
		}
		if r := readResponse(form); !strings.Contains(r.body, "1 chunked") {
			t.Errorf("%s: a chunked form gives %q", mode, r.body)
		}
		r := w.do("POST", "/?a=1", "b=2", "Cookie: c=3", "Content-Type: application/x-www-form-urlencoded")
		if r.StatusCode != 201 || r.body != "1 2 3" || r.Header.Get("Set-Cookie") != "seen=yes" || !strings.HasPrefix(r.Header.Get("Content-Type"), "text/html") {
			t.Errorf("%s: %v %q", mode, r.Response, r.body)
		}
		if r := w.do("GET", "/old", ""); r.StatusCode != 302 || r.Header.Get("Location") != "/new" {
			t.Errorf("%s: %v", mode, r.Response)
		}
		wantStatus(t, w.do("GET", "/fail", ""), 500)
	}
}

//test:slow
func TestCGIWithGit(t *testing.T) {
	t.Parallel()
	program := interpreter(t, "git")
	for _, mode := range forkModes {
		dir := t.TempDir()
		git := func(args ...string) string {
			t.Helper()
			cmd := exec.Command(program, append([]string{"-c", "user.name=a", "-c", "user.email=a@example.com"}, args...)...)
			cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH")}
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%s: git %q: %v\n%s", mode, args, err, out)
			}
			return string(out)
		}
		git("init", "--bare", "-b", "main", "served.git")
		git("-C", "served.git", "config", "http.receivepack", "true")
		w := startCGI(t, mode, program+" http-backend", "GIT_PROJECT_ROOT="+dir, "GIT_HTTP_EXPORT_ALL=1")
		data := make([]byte, 2<<20) // git sends more than 1 MiB without a length
		_, _ = rand.Read(data)
		git("init", "-b", "main", "work")
		writeFile(t, filepath.Join(dir, "work", "data"), string(data))
		git("-C", "work", "add", "data")
		git("-C", "work", "commit", "-m", "add data")
		git("-C", "work", "push", w.URL+"/served.git", "main")
		git("clone", w.URL+"/served.git", "copy")
		if got, _ := os.ReadFile(filepath.Join(dir, "copy", "data")); string(got) != string(data) {
			t.Errorf("%s: the clone has %d other bytes", mode, len(got))
		}
		wantStatus(t, w.do("GET", "/missing.git/info/refs", ""), 404)
	}
}

func TestMalformedCGIResponseIsExplained(t *testing.T) {
	t.Parallel()
	for _, mode := range forkModes {
		w := startCGI(t, mode, "echo hello")
		wantStatus(t, w.do("GET", "/", ""), 502)
		w.WaitLog("valid header block")
	}
}
