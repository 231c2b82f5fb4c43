package programs_test

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

var functionURL = regexp.MustCompile(`API +(http://\S+)(?s:.*)Login`)

// launchWeirRun starts weir run. Its URL is that of the function.
func launchWeirRun(t *testing.T, args ...string) *programtest.Weir {
	t.Helper()
	w := programtest.NewWeir(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "TMPDIR="+t.TempDir())
	w.Args = append([]string{"run", "--name", "app"}, args...)
	w.Launch().Until("weir run prints its URLs", func() bool { return functionURL.MatchString(w.Log.String()) })
	w.URL = functionURL.FindStringSubmatch(w.Log.String())[1]
	return w
}

func expectBody(t *testing.T, client *http.Client, url, want string) {
	t.Helper()
	resp, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); string(body) != want {
		t.Fatalf("got %s %q, %v, want %q", resp.Status, body, err, want)
	}
}

func TestPHPSessionOutlastsSleep(t *testing.T) {
	t.Parallel()
	w := launchWeirRun(t, "--idle", "1s", "--", "php", "-n", "-d", "session.save_path=", "-S", "127.0.0.1:$PORT")
	w.Write("index.php", `<?php session_start(); echo $_SESSION["n"] = ($_SESSION["n"] ?? 0) + 1;`)
	jar, _ := cookiejar.New(nil)
	client := &http.Client{Jar: jar}
	expectBody(t, client, w.URL+"/", "1")
	w.WaitLog("scaled to zero")
	expectBody(t, client, w.URL+"/", "2")
}

// slowCounter counts its requests, and takes 25 seconds to save the number.
const slowCounter = `
const fs = require('fs'); let n = fs.existsSync('count') ? +fs.readFileSync('count') : 0;
require('http').createServer((q, r) => r.end(String(++n))).listen(process.env.PORT, '127.0.0.1');
process.on('SIGTERM', () => { console.log('saving', n); setTimeout(() => { fs.writeFileSync('count', String(n)); process.exit(); }, 25000); });
`

func TestSlowSaveSurvivesSleepAndShutdown(t *testing.T) {
	t.Parallel()
	w := launchWeirRun(t, "--idle", "2s", "--start-timeout", "15s", "--label", "weir/hold-timeout=15s", "--", "node", "app.js")
	w.Write("app.js", slowCounter)
	expectBody(t, http.DefaultClient, w.URL, "1")
	w.WaitLog("saving 1")
	expectBody(t, http.DefaultClient, w.URL, "2")
	w.Signal(syscall.SIGINT)
	w.Wait()
	if count, err := os.ReadFile(filepath.Join(w.Dir, "count")); string(count) != "2" || strings.Contains(w.Log.String(), "killed") {
		t.Errorf("after Ctrl-C, the file has %q, %v, want 2 and no kill", count, err)
	}
}
