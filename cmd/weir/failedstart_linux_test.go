package main_test

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
)

// startBesideBroken returns a weir in which f has failed to start, and the idle function large holds most of the memory.
func startBesideBroken(t *testing.T, script, holdTimeout string) (p *program, kills func() int) {
	annotations := []string{`weir/zero: "true"`, `weir/max: "1"`, "weir/hold-timeout: " + holdTimeout}
	p, kills = startLimited(t, 300, roomEntry("large", "150", "stop", annotations[0])+stackEntry("f", "sh f.sh", nil, annotations))
	p.Write("f.sh", "echo attempt\n"+script+"\n")
	p.get("/function/f").check(t, http.StatusServiceUnavailable)
	p.scaleToZero("f")
	p.get("/function/large/work").check(t, http.StatusOK)
	return p, kills
}

func (p *program) scaleToZero(name string) {
	p.Until(name+" has no replica", func() bool {
		_, _ = p.do(http.MethodPost, "/system/scale-function/"+name, strings.NewReader(`{"replicas":0}`))
		return !strings.Contains(p.get("/system/function/"+name).text, `"pods"`)
	})
}

const growsAndExits = `exec python3 -S -c 'import time; heap = b"x" * (150 << 20); time.sleep(1); exit(1)'`

//test:slow
func TestNothingSleepsForAProgramThatCannotStart(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"exits":           "exit 1",
		"exits later":     "sleep 2; exit 1",
		"never listens":   "exec sleep 600",
		"missing command": "exec ./missing",
		"grows and exits": growsAndExits,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, kills := startBesideBroken(t, script, "8s")
			p.get("/function/f").check(t, http.StatusServiceUnavailable)
			if strings.Contains(p.Log.String(), `to make room" function=large`) || kills() != 0 {
				t.Errorf("large has slept for f, or there are OOM kills: %d", kills())
			}
		})
	}
}

//test:slow
func TestRepairedProgramGetsRoom(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script, mib string
		reload      bool
	}{
		"that fits":              {"exit 1", "1", false},
		"that needs more memory": {"exit 1", "160", false},
		"after a reload":         {growsAndExits, "160", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The request may wait for an OOM kill, a stop and a second start, but not for the end of the pause.
			p, _ := startBesideBroken(t, c.script, "40s")
			p.Write("f.sh", "exec python3 -S app.py "+c.mib+"\n")
			if c.reload {
				p.Signal(syscall.SIGHUP)
			}
			p.get("/function/f/work").check(t, http.StatusOK)
			if slept := strings.Contains(p.Log.String(), `to make room" function=large`); slept != (c.mib != "1") {
				t.Errorf("large has slept: %t", slept)
			}
			p.Signal(syscall.SIGTERM)
			p.WaitLog("150 saved 1")
		})
	}
}
