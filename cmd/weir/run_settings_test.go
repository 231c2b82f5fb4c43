package main_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestRunSetsSettingsVariablesAndLabels(t *testing.T) {
	t.Parallel()
	p := newRun(t, "-e", "mode=serializing", "--env", "WATCHDOG_CONTENT_TYPE=text/csv", "-e", "SECRET=a,b=c", "-e", "http_proxy=none",
		"-l", "weir/cors=true", "--label", "com.openfaas.scale.zero-duration=7m", "-l", "team=shop", "env").launchRun()
	r := p.get("/function/f")
	if r.check(t, http.StatusOK, "SECRET=a,b=c\n", "http_proxy=none\n"); r.Header.Get("Content-Type") != "text/csv" {
		t.Errorf("fwatchdog has not got its setting: %v", r.Header)
	}
	description := p.get("/system/function/f")
	if description.check(t, http.StatusOK, `"team":"shop"`); strings.Contains(description.text, "SECRET") {
		t.Errorf("the API shows a variable of the command: %s", description.text)
	}
	p.WaitLog("stops after 7m0s")
	p.WaitLog(`"http_proxy" is no setting of fwatchdog`)
}

func TestRunServesFilesWithoutCommand(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "static")
	p.Write("index.html", "Hello")
	p.launchRun().get("/function/f/").check(t, http.StatusOK, "Hello")
}

func TestRunRejectsWrongSettingsWithCode2(t *testing.T) {
	t.Parallel()
	p := newRun(t, "-e", "kill_grace=soon", "cat")
	if code := p.Launch().Wait(); code != 2 || !strings.Contains(p.Log.String(), `--env "kill_grace=soon": expected seconds`) {
		t.Errorf("exit code %d", code)
	}
}
