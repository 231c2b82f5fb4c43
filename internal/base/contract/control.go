package contract

import "time"

// MinIdleBeforePreempt is how long a program runs after its last use before it sleeps early. Some programs acknowledge a write, and
// save it a moment later. It also precedes a hibernation, which may end in a stop.
const MinIdleBeforePreempt = 3 * time.Second

// ControlMessage is what weir tells the fwatchdog of a local replica, as one line of JSON on the socket of EnvParentPipeFD. weir
// sends them only after EventAcceptsControl, because an older fwatchdog takes every byte for a wake-up. A zero byte
// between them still wakes the handler. fwatchdog ignores unknown kinds and fields.
type ControlMessage struct {
	Kind string `json:"kind"`
	// The kinds say which of these they have.
	Millis int64  `json:"millis,omitempty"`
	Text   string `json:"text,omitempty"`
}

// Kinds of a ControlMessage.
const (
	// ControlRequireAdmission makes fwatchdog send EventAdmissionRequest from now on.
	ControlRequireAdmission = "askFirst"
	// ControlAdmit answers EventAdmissionRequest: the handler may take its memory.
	ControlAdmit = "room"
	// ControlDenyAdmission answers EventAdmissionRequest: the handler stays asleep, and the requests that wait for it get 503 with Text.
	// fwatchdog asks again while there is still a reason to wake. weir never sends this to a replica that it stops.
	ControlDenyAdmission = "noRoom"
	// ControlPreempt makes fwatchdog check now whether the handler is in use, as it does at the end of the idle time. The
	// answer is EventInUse, EventUnused, or, with handler_sleep=hibernate, EventHibernated or EventStopping. Messages that
	// precede the answer may share it. A handler that already hibernates repeats its EventHibernated.
	ControlPreempt = "giveWay"
	// ControlSetIdleTime replaces EnvIdleTime, and the idle time of a handler that hibernates, with Millis.
	ControlSetIdleTime = "idleTime"
	// ControlStop and ControlKill act like the first and the second SIGTERM, but do not count as signals. A supervisor that
	// signals all processes would otherwise cause the second one. The Text of ControlStop is a stoptime.Occasion, and its Millis
	// are the time that is left until stoptime.Facts.SignalBy. A later ControlStop replaces both.
	ControlStop = "stop"
	ControlKill = "kill"
)

// The kinds of an Event that belong to control messages.
const (
	// EventAcceptsControl follows EventListening.
	EventAcceptsControl = "takesOrders"
	// EventAdmissionRequest means that a handler that hibernates or was stopped is to run again, for a request, a connection,
	// a signal or its shutdown. fwatchdog waits for the answer, or for weir's end. That wait counts towards no timeout.
	EventAdmissionRequest = "wantsRoom"
	// EventBackgroundStart precedes an EventAdmissionRequest for which no request waits: fwatchdog repeats a start that has failed.
	// That holds until EventBackgroundStartEnded, which follows when a request arrives or the wait ends.
	EventBackgroundStart      = "unasked"
	EventBackgroundStartEnded = "asked"
	// EventInUse means that the handler is not preempted. Text says why, and can follow "because".
	EventInUse = "inUse"
	// EventUnused means that weir may stop the replica.
	EventUnused = "unused"
	// EventAsleep means that fwatchdog has stopped the handler, and that all its processes have ended.
	EventAsleep = "asleep"
	// EventOutOfMemory precedes fwatchdog's exit if the kernel has killed the handler for lack of memory.
	EventOutOfMemory = "outOfMemory"
)
