package child

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local/program"
)

// forceStopTime is how long a replica may still take to stop after ForceStop. A wrapper such as npx can double
// one Ctrl-C, and most programs need no longer.
const forceStopTime = time.Second

// stopTimers are nil until the stop begins.
type stopTimers struct {
	forced                    <-chan struct{}
	killProgram, killWatchdog <-chan time.Time
	isForced                  bool
}

// forward takes a message of Send.
func (p *Process) forward(message contract.ControlMessage) {
	if message.Kind == contract.ControlStop && p.state != stateStopping {
		p.state = stateStopping
		p.stop.forced = p.machine.forceStop
		p.stop.killWatchdog = time.After(p.def.Grace)
		p.terminate(message)
		return
	}
	if message.Kind == contract.ControlAdmit || message.Kind == contract.ControlDenyAdmission {
		p.reports.awaitsAdmission = false
		if p.state == stateStopping && !p.stop.isForced { // a sleeper can only now begin to save
			p.stop.killWatchdog = time.After(p.def.Grace)
		}
	}
	if p.reports.acceptsControl {
		p.watchdog.send(message)
	}
}

// terminate sends contract.ControlStop or ControlKill. A fwatchdog that does not take them yet gets SIGTERM for each.
func (p *Process) terminate(message contract.ControlMessage) {
	if p.reports.acceptsControl {
		p.watchdog.send(message)
	} else {
		_ = p.watchdog.Signal(unix.SIGTERM)
	}
}

// hurry follows ForceStop.
func (p *Process) hurry() {
	p.stop.forced = nil
	p.stop.isForced = true
	p.stop.killProgram = time.After(forceStopTime)
}

func (p *Process) killProgram() {
	p.machine.cfg.Log.Warn("replica killed at the second signal, so unsaved data is lost. After one signal, it has the time of "+contract.SettingName("kill_grace"),
		"function", p.def.Ref.String(), "replica", p.spec.Name)
	p.terminate(contract.ControlMessage{Kind: contract.ControlKill})
	p.stop.killWatchdog = time.After(program.StopGraceMargin)
}

func (p *Process) killWatchdog() {
	if p.reports.awaitsAdmission && !p.stop.isForced {
		return // its admission begins the time anew
	}
	p.machine.cfg.Log.Warn("replica killed: its fwatchdog did not stop within "+contract.SettingName("shutdown_timeout")+" and "+contract.SettingName("kill_grace"),
		"function", p.def.Ref.String(), "replica", p.spec.Name, "grace", p.def.Grace)
	_ = p.watchdog.Signal(unix.SIGKILL)
}

// warnOfKill says that a program has got SIGKILL.
func (p *Process) warnOfKill(who string) {
	longer := fmt.Sprintf("%.0fs", max(2*p.def.KillGrace, time.Minute).Seconds())
	p.warn("Killed", "%s was killed, because it still ran %s after SIGTERM, so unsaved data is lost. To give it more time, %s",
		who, p.def.KillGrace, p.command.SettingAdvice("kill_grace", longer))
}
