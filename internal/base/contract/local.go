package contract

// Environment variables with which weir starts a fwatchdog on its own machine. The handler does not get them.
const (
	// HandlerEnvPrefix marks the handler's variables. If any variable has it, the handler gets only those,
	// without the prefix, so that its environment and fwatchdog's settings do not mix.
	HandlerEnvPrefix = "WEIR_HANDLER_"
	// EnvServerPort is the only port that fwatchdog looks for. The handler gets it in PORT.
	EnvServerPort = "WEIR_SERVER_PORT"
	// EnvURLNamesPort makes an upstream_url on loopback only name the handler's port, as -wrap does.
	EnvURLNamesPort = "WEIR_URL_NAMES_PORT"
	// EnvReplica is always set. If the user has chosen no mode, a request then fails if its process is an HTTP server.
	//
	// The TMPDIR of each replica is a directory of its own, and they have one parent. Each fwatchdog holds a shared flock
	// on that parent. After weir's end, it wakes a handler only when it has that lock exclusively. It also holds a shared
	// flock on its own directory, for which the next weir waits.
	EnvReplica = "WEIR_REPLICA"
	// EnvIdleTime is the function's weir/zero-after, as Go writes a duration. fwatchdog reports EventBusy within it.
	EnvIdleTime = "WEIR_IDLE_TIME"
	// EnvLogMark is a text that fwatchdog writes before each line of its own log. weir removes it, and so tells these lines from the
	// handler's. A second pipe would lose their order.
	EnvLogMark = "WEIR_LOG_MARK"
)

// Event is what the fwatchdog of a local replica tells weir. It writes each as one line of JSON to the descriptor
// of EnvParentPipeFD, which is a socket, and which every version keeps from the handler. It ignores errors, because an
// older weir passes the reading end of a pipe. weir ignores unknown kinds and fields.
type Event struct {
	Kind string `json:"kind"`
	// The kinds say which of these they have. The strings are for people: weir shows them, and does not parse them.
	Port      int    `json:"port,omitempty"`
	Status    int    `json:"status,omitempty"`
	Seconds   int    `json:"seconds,omitempty"`
	Millis    int64  `json:"millis,omitempty"`
	Bytes     int64  `json:"bytes,omitempty"`
	Total     int64  `json:"total,omitempty"`
	Text      string `json:"text,omitempty"`
	Elsewhere string `json:"elsewhere,omitempty"`
	Unusable  string `json:"unusable,omitempty"`
	Repeats   bool   `json:"repeats,omitempty"`
	HasSlot   bool   `json:"hasSlot,omitempty"`
}

// Kinds of an Event. Those about the handler are for mode http, and are repeated at each wake-up.
const (
	// EventListening means that fwatchdog's own ports are open. It is the first event in every mode, and is
	// written before fwatchdog logs its port. By that order, weir recognizes a fwatchdog that has no events.
	// Text is the value for HeaderStderrToken.
	EventListening = "listening"
	// EventProgramMissing means that the command of a mode with a process for each request cannot be started. Text says why.
	EventProgramMissing = "programMissing"
	// EventProgramFound ends that.
	EventProgramFound = "programFound"
	// EventStarting precedes the start of the handler. Port is its PORT if fwatchdog looks for its port, and 0
	// with upstream_url. Text is the last message that fwatchdog logs before the handler's output.
	EventStarting = "starting"
	// EventSlowStart means that the handler does not serve after Seconds. It accompanies each log line about that.
	// Unusable lists the handler's TCP ports if fwatchdog looks for one and has chosen none. With upstream_url, Elsewhere
	// lists the URLs of the TCP ports on which the handler listens, if there are any.
	EventSlowStart = "waiting"
	// EventServing means that the handler listens, and precedes its first request. Port is the one that fwatchdog
	// has chosen, and 0 with upstream_url or before EventPortAmbiguous. It follows each new choice, and may be repeated without one.
	EventServing = "serving"
	// EventLoading replaces EventSlowStart if the handler's port is open, but it has accepted no connection.
	EventLoading = "loading"
	// EventStarted means that the handler has accepted a connection.
	EventStarted = "started"
	// EventOutsideRoute has the error of callers from the network in Text, if they would look local. Without Text, they reach the handler.
	EventOutsideRoute = "outsideRoute"
	// EventPortAmbiguous means that fwatchdog refuses requests until the next EventServing, because each of the addresses
	// in Text may be the application's.
	EventPortAmbiguous = "portAmbiguous"
	// EventNotReady means that ready_path has not passed yet, and has responded with a new Status. It is sent in every mode.
	EventNotReady = "notReady"
	// EventFailure precedes a line of the log that a user of weir run must see, and has it in Text, without the
	// time. In every mode, these are a request with the status 413, 500 or 504, a handler that cannot sleep or
	// hibernate, and a command that is not found or not executable. Except under weir run, so is every warning and error.
	// With Repeats, an EventStopping has told the cause.
	EventFailure = "failure"
	// EventAddressTaken precedes fwatchdog's exit if another replica has the handler's address.
	EventAddressTaken = "addressTaken"
	// EventKilled means that the handler has got SIGKILL, because it still ran after kill_grace.
	EventKilled = "killed"
	// EventBusy means that the handler works although no request begins or ends, so that it must not be stopped as
	// idle. That holds until the next such event without Text. Text names the cause, and can follow "because":
	// "its processes use 97 % of a processor", "clients use its own port 8000 directly" or "GET /events is still open".
	// HasSlot means that the work includes a script whose client has left.
	EventBusy = "busy"
	// EventHibernated means that the handler has begun to hibernate, and has freed Bytes of its Total memory.
	EventHibernated = "hibernated"
	// EventResumed ends that, after a wake-up of Millis. Text says for what, such as "a request".
	EventResumed = "resumed"
	// EventProcessesLost means that some of the handler's processes have ended right after EventResumed. Text names them.
	EventProcessesLost = "loss"
	// EventStopping means that fwatchdog stops the handler, which was to hibernate, or has lost it. Text says why, and can
	// follow "because". The next request starts it again.
	EventStopping = "stopping"
)

// PortAdvice tells the user of a local weir how to end an EventPortAmbiguous.
func PortAdvice() string {
	if flagNamesInMessages.Load() {
		return "name the application's port with --server-port"
	}
	return "name the application's port in the function's environment, as in upstream_url: http://127.0.0.1:3000"
}
