package child

import (
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local/program"
)

// Event is what a Process tells its owner: one of the types in this file, or an Exit, which is the last.
type Event interface{ isEvent() }

type (
	// Launched means that fwatchdog runs.
	Launched struct{ PID int }
	// Reachable means that requests may be sent to these ports. The Fleet finds out when they are ready.
	Reachable struct{ Ports program.Ports }
	// Unreachable takes that back.
	Unreachable struct{}
	// Reported is each event of fwatchdog, as it is.
	Reported struct{ contract.Event }
	// PortFound means that the server listens on a fixed port, or with 0 on its PORT.
	PortFound struct{ Fixed int }
	// AddressInUse means that the program has complained of that. It may serve all the same.
	AddressInUse struct{}
	// Down says why the process does not serve. With Fails, requests should no longer wait for it.
	Down struct {
		Problem Problem
		Fails   bool
	}
	// Recovered ends that.
	Recovered struct{}
	// Unready is repeated with Spec.OnTrial until the process is ready.
	Unready struct {
		// Works is restart.Sample.Works. Missing says why the command cannot be run, if that is so.
		Works   bool
		Missing string
	}
	// Warning is for the user.
	Warning struct{ Reason, Message string }
)

func (Launched) isEvent()     {}
func (Reachable) isEvent()    {}
func (Unreachable) isEvent()  {}
func (Reported) isEvent()     {}
func (PortFound) isEvent()    {}
func (AddressInUse) isEvent() {}
func (Down) isEvent()         {}
func (Recovered) isEvent()    {}
func (Unready) isEvent()      {}
func (Warning) isEvent()      {}
func (Exit) isEvent()         {}

// Problem is why a running process does not serve. The zero value means that no reason is known.
type Problem struct {
	Reason, Text string
	// Public replaces Text for clients, if that has paths.
	Public string
}

const (
	reasonNotListening   = "NotListening"
	reasonNotReady       = "NotReady" // it listens, but still loads, or its ready_path fails
	reasonProgramMissing = "ProgramMissing"
	reasonPortAmbiguous  = "PortAmbiguous"
)
