package handler

import (
	"errors"
	"net/netip"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
)

// State is the state of a handler. Unless the Config lets it sleep or restart, it goes from Starting to Exited.
//
//	Starting ─▶ Serving ─▶ Stopping ─▶ Asleep ─▶ Waking ─▶ Serving
//	              ▲ │        ▲ ▲                   │
//	              │ ▼        │ └───── failed ──────┘
//	              ├ Pausing ─┤
//	              │ ▼        │
//	           Hibernated ───┘
//
// After Config.MaxRequests, it goes from Serving through FinishingBeforeRestart and Stopping to Waking, or back to
// Serving if the restart is postponed. A restart after a crash or a hang goes from Serving through Stopping to Waking.
// From every state, it reaches Exited: through Stopping after Supervisor.Stop, directly if the handler exits by itself.
type State int32

// Requests wait in all states but Serving and Exited.
const (
	Starting State = iota // the first start, until the handler accepts connections
	Serving
	Stopping               // its processes have been told to exit
	Asleep                 // no process runs; the next request starts one, or the retry after a failure
	Waking                 // a later start, until the handler is ready
	Exited                 // for good: requests fail
	Hibernated             // its processes are held without their memory, or on their way back
	Pausing                // on its way to Hibernated, which may still be refused or called off
	FinishingBeforeRestart // it completes its work before a restart; no StateChange reports the way here or back
)

func (s State) String() string {
	return [...]string{
		Starting: "starting", Serving: "serving", Stopping: "stopping", Asleep: "asleep", Waking: "waking",
		Exited: "exited", Hibernated: "hibernated", Pausing: "pausing", FinishingBeforeRestart: "finishing",
	}[s]
}

func (s State) blocksRequests() bool { return s != Serving && s != Exited }

// Paused reports whether the same processes continue if Serving follows.
func (s State) Paused() bool { return s == Pausing || s == Hibernated }

// Causes of a StateChange.
var (
	// ErrIdle means that the handler has had no request for Config.IdleTimeout, or is preempted.
	ErrIdle = errors.New("idle")
	// ErrMaxRequests is the cause of Stopping and Waking in a restart.
	ErrMaxRequests = errors.New("handler_max_requests reached")
	// ErrHibernateTimeout means that the handler has hibernated for Config.HibernateTimeout.
	ErrHibernateTimeout = errors.New("hibernated for long")
	// ErrEndedAtWake means that a hibernated handler has not survived what it found at its wake-up, such as a closed connection.
	ErrEndedAtWake = errors.New("the handler has ended right after its hibernation")
	// ErrWakeFailed is also the error of the requests that have waited for the start.
	ErrWakeFailed = errors.New("the handler failed to start again")
)

// ExitError reports that the handler has exited by itself. Code is 128+n for signal n.
type ExitError struct {
	Code int
	Text string
}

func (e *ExitError) Error() string { return "handler exited: " + e.Text }

// Event is what a Supervisor reports.
type Event interface{ event() }

func (StateChange) event()          {}
func (CommandLaunched) event()      {}
func (PortChosen) event()           {}
func (PortAmbiguous) event()        {}
func (LoopbackUsed) event()         {}
func (OutsideRoute) event()         {}
func (StartSlow) event()            {}
func (NoPortChosen) event()         {}
func (HandlerKilled) event()        {}
func (BusyEvent) event()            {}
func (SleepBlocked) event()         {}
func (HibernatedEvent) event()      {}
func (ResumedEvent) event()         {}
func (HibernationRefused) event()   {}
func (ProcessesLost) event()        {}
func (PreemptRefused) event()       {}
func (PreemptAllowed) event()       {}
func (AlreadyHibernated) event()    {}
func (RestartEvent) event()         {}
func (RestartPostponed) event()     {}
func (RestartDeferred) event()      {}
func (RestartSlow) event()          {}
func (OutOfMemory) event()          {}
func (CrashEvent) event()           {}
func (StuckEvent) event()           {}
func (BackgroundStart) event()      {}
func (BackgroundStartEnded) event() {}

// StateChange is a change of the state. Requests that wait for it continue only after it has been reported.
type StateChange struct {
	From, To State
	Took     time.Duration // the time in From
	// Cause is ErrIdle or wraps ErrWakeFailed for Stopping and Asleep, and is the reason for Exited. From a pause,
	// it may also be ErrHibernateTimeout or ErrEndedAtWake, or wrap hibernate.ErrKilled. It is nil after Supervisor.Stop.
	Cause error
	Idle  time.Duration // with ErrIdle, for how long the handler has been idle
	Pause time.Duration // the least time until the next start
}

// CommandLaunched precedes each start of the command. Port is its PORT, or 0 if its address is configured.
type CommandLaunched struct{ Port uint16 }

// PortChosen reports the port that gets the requests. It is repeated when the handler opens Others.
type PortChosen struct {
	Address netip.AddrPort
	Others  string
}

// PortAmbiguous reports that requests are refused until the next PortChosen, because each of the Addresses may be the application's.
type PortAmbiguous struct{ Addresses []netip.AddrPort }

// LoopbackUsed reports once that Config.AvoidLoopback has no effect, because the machine has no other address.
type LoopbackUsed struct{}

// OutsideRoute reports that callers from outside get Err, or for nil, that they reach the handler.
type OutsideRoute struct {
	Err     error
	Repeats bool // the last Err was the same
}

// StartSlow reports that the handler does not accept connections After its start, and again each time that has doubled.
type StartSlow struct {
	After     time.Duration
	Err       error    // of the last attempt to connect
	Loading   bool     // its port is open; the following fields are then empty
	Unusable  string   // describes the handler's ports, if none of them was chosen
	Elsewhere []string // without Config.FindPort, the URLs of its TCP ports
	Sockets   []string // the URLs of its Unix sockets, which many programs open long before their port
}

// NoPortChosen reports that the handler has failed before one of its ports was chosen.
type NoPortChosen struct{}

// HandlerKilled reports that the stop signal has not ended the handler in time.
type HandlerKilled struct{ Grace time.Duration }

// BusyEvent reports that the handler is busy for another reason, or has become Overdue. BusyReason is zero when the work
// has ended.
type BusyEvent struct {
	activity.BusyReason
	Since   time.Time // when a request last began or ended
	Overdue bool      // Since was at least Config.BusyWithin ago
}

// SleepBlocked reports, once for each Reason, that an idle handler must not be stopped.
type SleepBlocked struct {
	Reason string
	Error  bool // nothing but the user will change that
}

// HibernatedEvent reports that the handler's memory has been freed.
type HibernatedEvent struct {
	Idle  time.Duration // before the hibernation
	Freed int64         // bytes
	Total int64         // the bytes that the handler had
	Took  time.Duration
}

// ResumedEvent reports that a hibernated handler runs again. Reason can follow "for".
type ResumedEvent struct {
	Reason string
	Took   time.Duration
}

// ProcessesLost names processes that have ended right after a ResumedEvent.
type ProcessesLost struct{ Processes []string }

// PreemptRefused answers Preempt: the handler stays. Reason can follow "because".
type PreemptRefused struct{ Reason string }

// PreemptAllowed answers Preempt: the handler may be stopped.
type PreemptAllowed struct{}

// AlreadyHibernated answers Preempt while the handler hibernates.
type AlreadyHibernated struct{}

// RestartEvent precedes the restart of a handler that has received Requests. It ends the Streams.
type RestartEvent struct{ Requests, Streams int }

// RestartPostponed reports the first time that a restart has to wait. Reason can follow "because".
type RestartPostponed struct{ Reason error }

// RestartDeferred reports that a restart is due, and waits for the restarts of other replicas.
type RestartDeferred struct{}

// RestartSlow reports that a restart has held requests for that long, and still waits for the handler's work.
type RestartSlow struct{ For time.Duration }

// CrashEvent reports that a handler in the state Serving has exited by itself. It precedes the StateChange.
type CrashEvent struct {
	Exit     *ExitError
	Restarts bool // otherwise Exited follows
}

// StuckEvent precedes the restart of a handler for Config.Stuck.
type StuckEvent struct{ Cause error }

// OutOfMemory precedes the state Exited if the kernel has killed the handler for lack of memory.
type OutOfMemory struct{}

// BackgroundStart precedes a call of Config.AwaitAdmission for which no request waits.
type BackgroundStart struct{}

// BackgroundStartEnded ends a BackgroundStart: a request waits now, or the call has returned. It may be repeated.
type BackgroundStartEnded struct{}

// HibernationRefused reports why an idle handler is stopped instead.
type HibernationRefused struct{ Err error }
