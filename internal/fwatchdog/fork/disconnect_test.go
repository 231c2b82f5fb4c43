package fork

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

const wholePost = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n10"

// await is a shell command that waits until the file is opened.
func (f pidFile) await() string { return "until [ -s " + string(f) + " ]; do sleep 0.01; done" }

func (f pidFile) open(t *testing.T) {
	t.Helper()
	if err := os.WriteFile(string(f), []byte("open"), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestScriptEndsItsWorkWithoutItsClient(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]string{"silent": ":", "with output": "echo debited"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inAllModes(t, func(t *testing.T, m Mode) {
				debit, left, credit := newPidFile(t), newPidFile(t), newPidFile(t)
				// seq writes more than a pipe and a socket hold.
				s := serveShell(t, "amount=$(cat); "+before+"; echo $amount >"+string(debit)+"; "+left.await()+
					"; seq 1000000 && echo $amount >"+string(credit), mode(m))
				conn, _ := s.dial(wholePost)
				debit.read(t)
				conn.Close()
				left.open(t)
				if err := s.result(); !errors.Is(err, context.Canceled) {
					t.Errorf("Serve: %v", err)
				}
				if !credit.written() {
					t.Error("Serve has returned before the credit")
				}
			})
		})
	}
}

func TestScriptWithoutClientHasALimit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit option
		want  error
	}{
		"without a deadline": {with(func(h *Handler) { h.unattendedTime = time.Millisecond }), context.Canceled},
		"with a deadline":    {timeout(time.Second), context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serveShell(t, "cat; while sleep 0.01; do echo more; done", c.limit)
			conn, in := s.dial(wholePost)
			_, _ = in.ReadByte() // the script runs
			conn.Close()
			if err := s.result(); !errors.Is(err, c.want) {
				t.Errorf("Serve: %v, want %v", err, c.want)
			}
		})
	}
}

func TestJobOfASuccessfulScriptGoesOn(t *testing.T) {
	t.Parallel()
	for name, redirection := range map[string]string{
		"without output":         ">/dev/null 2>&1 &",
		"with stderr":            ">/dev/null &",
		"beside an idle process": ">/dev/null & sleep 600 &",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			answered, finished, jobs := newPidFile(t), newPidFile(t), make(chan bool, 2)
			s := serveShell(t, "("+answered.await()+"; echo words >&2; echo 1 >"+string(finished)+") "+redirection+" echo accepted",
				with(func(h *Handler) { h.OnWork = func(anyRuns, _ bool) { jobs <- anyRuns } }))
			s.want(nil, 200, "accepted\n")
			programtest.Eventually(t, "the job is reported", func() bool { return len(jobs) > 0 })
			answered.open(t)
			finished.read(t)
			programtest.Eventually(t, "its end is reported", func() bool { return len(jobs) == 2 })
			if !<-jobs || <-jobs {
				t.Error("the reports are in the wrong order")
			}
			if name != "without output" {
				programtest.Eventually(t, "its stderr is logged", func() bool { return s.stderr.String() == "words\n" })
			}
		})
	}
}

func TestJobNeverTakesAPartOfTheBodyForTheWhole(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		job, answered, length := newPidFile(t), newPidFile(t), newPidFile(t)
		s := serveShell(t, "exec 3<&0; ("+answered.await()+"; wc -c >"+string(length)+") <&3 >/dev/null 2>&1 & echo $! >"+string(job), mode(m))
		s.want(strings.NewReader(strings.Repeat("x", 100_000)), 200, "")
		answered.open(t)
		programtest.Eventually(t, "the job has ended", func() bool { return !running(job.read(t)) })
		if length.written() && length.read(t) != 100_000 {
			t.Errorf("the job has read %d bytes", length.read(t))
		}
	})
}
