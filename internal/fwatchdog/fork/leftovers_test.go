package fork

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func serveBash(t *testing.T, script string, options ...option) *server {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	return serve(t, []string{"bash", "-c", script}, options...)
}

func quiet(d time.Duration) option { return with(func(h *Handler) { h.quietTime = d }) }
func grace(d time.Duration) option { return with(func(h *Handler) { h.KillGrace = d }) }

//test:slow
func TestOutputOfFiltersArrives(t *testing.T) {
	t.Parallel()
	// The slow filters take much longer than the quiet time.
	for name, script := range map[string]string{
		"tee":                     `exec > >(tee /dev/null); echo text`,
		"gzip":                    `exec > >(gzip | gunzip); echo text`,
		"slow before it reads":    `exec > >(sleep 0.3; cat); echo text`,
		"slow after it has read":  `exec > >(x=$(cat); sleep 0.3 </dev/null; echo $x); echo text`,
		"in another group":        `exec > >(exec setsid sh -c 'sleep 0.3; cat'); echo text`,
		"held by a background":    `exec > >(sort); sleep 600 & echo text`,
		"held by a daemon":        `exec > >(sort); setsid sleep 600 & echo text`,
		"held, ignoring SIGTERM":  `exec > >(sort); trap '' TERM; sleep 600 & echo text`,
		"with a blocked producer": `exec > >(sleep 0.3; tail -n 1); sh -c 'seq 100000; echo text' &`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inAllModes(t, func(t *testing.T, m Mode) {
				serveBash(t, script, mode(m), quiet(40*time.Millisecond), grace(50*time.Millisecond)).want(nil, 200, "text\n")
			})
		})
	}
}

// Producer and filter are idle at nearly every moment, and the filter writes only at its end.
func TestFilterThatReceivesInputIsNotIdle(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/self/io"); err != nil {
		t.Skip("the kernel does not count the input of processes")
	}
	programtest.WithGrowingTimeout(t, func(quietTime time.Duration) bool {
		// It takes twice as long as an idle shell may.
		script := fmt.Sprintf(`exec > >(wc -l); for i in $(seq 24); do echo $i; sleep %f; done &`, quietTime.Seconds()/4)
		_, out, _ := serveBash(t, script, quiet(quietTime)).post(nil)
		return strings.TrimSpace(out) == "24"
	})
}

func TestOutputOfBackgroundProcessArrives(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		serveShell(t, `(sleep 0.1; echo late) & echo early`, mode(m), quiet(time.Hour)).want(nil, 200, "early\nlate\n")
	})
}

func TestSlowFilterOfStderr(t *testing.T) {
	t.Parallel()
	gate := newPidFile(t)
	s := serveBash(t, `exec 2> >(exec >&2; until [ -s `+string(gate)+` ]; do sleep 0.01; done; cat); echo words >&2; echo out`)
	s.want(nil, 200, "out\n")
	if err := os.WriteFile(string(gate), []byte("open"), 0o600); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the line is logged", func() bool { return s.stderr.String() == "words\n" })
}

//test:slow
func TestUnfinishedOutputIsNotASuccess(t *testing.T) {
	t.Parallel()
	for _, script := range []string{`exec > >(sleep 600; cat); echo text`, `echo text; exec > >(sleep 600; cat)`} {
		inAllModes(t, func(t *testing.T, m Mode) {
			s := serveBash(t, script, mode(m), timeout(200*time.Millisecond))
			if response, _, err := s.post(nil); err == nil && response.StatusCode != 504 {
				t.Errorf("complete response %d", response.StatusCode)
			}
			if err := s.result(); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Serve: %v", err)
			}
		})
	}
}

func TestIdleBackgroundProcessCausesNoTimeout(t *testing.T) {
	t.Parallel()
	s := serveShell(t, `sleep 600 & echo text`, mode(Serializing), quiet(time.Hour))
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		_, out, _ := s.post(nil, "X-Timeout", timeout.String())
		return out == "text\n"
	})
}

// The trap writes output, which must neither block nor cause SIGPIPE.
func TestTermComesBeforeKill(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"plain":                 `work`,
		"filter":                `exec > >(tee $started.log) 2>&1; until [ -e $started.log ]; do sleep 0.01; done; work`,
		"pipeline":              `sleep 600 | work`,
		"other group":           `export -f work; export started; setsid bash -c work & wait`,
		"leftover":              `work & until [ -s $started ]; do sleep 0.01; done`,
		"leftover of a failure": `work >/dev/null & until [ -s $started ]; do sleep 0.01; done; exit 1`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			started, cleaned := newPidFile(t), newPidFile(t)
			// A subshell writes the pid: outside the group, a process is found only while its stdout is the handler's.
			s := serveBash(t, `started=`+string(started)+`; work() {
				trap 'sleep 0.1; seq 50000 && echo 1 >`+string(cleaned)+`; exit' TERM
				sh -c '(echo $$ >'$started'); exec sleep 600' & wait; }; `+script, grace(time.Hour))
			conn, _ := s.dial("GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			pid := started.read(t)
			if !strings.HasPrefix(name, "leftover") {
				conn.Close()
			}
			cleaned.read(t)
			programtest.Eventually(t, "the group has exited", func() bool { return !running(pid) })
		})
	}
}

func TestKillAfterGrace(t *testing.T) {
	t.Parallel()
	pid, lingering := newPidFile(t), make(chan (<-chan struct{}), 1)
	s := serveShell(t, "trap '' TERM; echo $$ >"+string(pid)+"; cat; echo 0 >"+string(pid), grace(500*time.Millisecond),
		func(s *server) { s.lingering = lingering })
	conn, _ := s.dial("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n" + strings.Repeat("x", 10))
	started := pid.read(t)
	conn.Close()
	_ = s.result()
	select {
	case done := <-lingering:
		<-done
	default: // the machine is slow
	}
	if running(started) || pid.read(t) != started {
		t.Error("the process still runs, or has seen the end of an incomplete body")
	}
}
