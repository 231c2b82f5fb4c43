package fwatchdog_test

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

const (
	stopWhenIdle = "handler_sleep=stop"
	traceBegins  = "tracing its system calls"
)

func TestOwnShortConnectionsLetItStop(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"tcp", "unix", "tcp child", "unix child"} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			w, _ := startPingServer(t, subjectCommand(t), args, stopWhenIdle)
			w.waitAsleep()
		})
	}
}

func TestShortClientEndsTheTrace(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"tcp", "unix"} {
		t.Run(network, func(t *testing.T) {
			t.Parallel()
			w, visit := startPingServer(t, subjectCommand(t), network, stopWhenIdle)
			pid := w.waitProcesses(1)[0].Pid
			for _, traced := range []bool{true, false, true} {
				eventually(t, "a trace begins or ends", func() bool {
					defer visit() // afterwards, because two visits end a trace
					return isTraced(pid) == traced
				})
			}
			if n := w.logLines(traceBegins); n != 1 {
				t.Errorf("the trace is logged %d times", n)
			}
		})
	}
}

func TestRequestEndsTheTrace(t *testing.T) {
	t.Parallel()
	w, _ := startPingServer(t, subjectCommand(t), "tcp", stopWhenIdle)
	pid := w.waitProcesses(1)[0].Pid
	w.WaitLog(traceBegins)
	wantStatus(t, w.do("GET", "/", ""), 200)
	if isTraced(pid) {
		t.Error("the request was served under the trace")
	}
}

func TestOwnShortConnectionsCountWithoutPtrace(t *testing.T) {
	t.Parallel()
	w, _ := startPingServer(t, withoutPtrace(t, "kill-at"), "tcp", stopWhenIdle)
	w.WaitLog("directly, or it does so itself")
	if wantStatus(t, w.do("GET", "/", ""), 200); strings.Contains(w.Log.String(), traceBegins) {
		t.Error("the log reports a trace")
	}
}

func TestHandlerWithItsOwnFilterIsNotTraced(t *testing.T) {
	t.Parallel()
	cmd := subjectCommand(t)
	needTrait(t, cmd, "seccomp")
	command := fmt.Sprintf("fprocess=./subject kill-at %d /usr/bin/python3 server.py tcp", unix.SYS_RESTART_SYSCALL)
	w, _ := startPingServer(t, cmd, "tcp", stopWhenIdle, command)
	if log := w.LogUpTo("directly, or it does so itself"); strings.Contains(log, traceBegins) {
		t.Error("it is traced")
	}
}

func TestReplicaIsTracedOnlyIfWeirWouldStopIt(t *testing.T) {
	t.Parallel()
	cmd := subjectCommand(t)
	p := connectParent(t, cmd)
	w, visit := startPingServer(t, cmd, "tcp", replicaSettings(stopWhenIdle, "handler_idle_timeout=off")...)
	pid := w.waitProcesses(1)[0].Pid
	eventually(t, "the visits count", func() bool {
		visit()
		return strings.Contains(p.giveWay().Text, "or it does so itself")
	})
	if isTraced(pid) {
		t.Fatal("it is traced without the order")
	}
	p.send(contract.Order{Kind: contract.OrderStopsIdle, On: true})
	eventually(t, "it gives way", func() bool { return p.giveWay().Kind == contract.EventUnused && isTraced(pid) })
	p.order(contract.OrderStopsIdle)
	eventually(t, "the trace ends", func() bool { return !isTraced(pid) })
}
