package contract

// Environment variables with which weir starts a fwatchdog on its own machine. The handler does not get them.
const (
	// HandlerPrefix marks the handler's variables. If any variable has it, the handler gets only those,
	// without the prefix, so that its environment and fwatchdog's settings do not mix.
	HandlerPrefix = "WEIR_HANDLER_"
	// ServerPort is the only port that fwatchdog looks for. The handler gets it in PORT.
	ServerPort = "WEIR_SERVER_PORT"
	// Replica is always set. If the user has chosen no mode, a request then fails if its process is an HTTP server.
	Replica = "WEIR_REPLICA"
)

// Parts of fwatchdog's log lines, from which weir learns how the handler of a local replica starts.
const (
	// LogGivenPort is followed by the value of PORT.
	LogGivenPort = "upstream_url is not set: starting the handler with PORT="
	// LogForwarding is followed by the address of the handler.
	LogForwarding = "forwarding requests to the handler at "
	// LogNotReady is followed by the time since the start, a colon and the reason.
	LogNotReady = "not ready after "
	// LogListensElsewhere is part of that reason, and is followed by URLs.
	LogListensElsewhere = "the handler listens elsewhere, so set upstream_url="
	// LogListensOnly is part of that reason, and is followed by addresses that do not serve the application.
	LogListensOnly = "the handler listens only on "
)
