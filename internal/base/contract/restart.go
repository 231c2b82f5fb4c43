package contract

// HeaderHandlerCondition is set by /_/ready if fwatchdog may start its handler more than once. Such a fwatchdog honors HeaderHasOtherPod.
const HeaderHandlerCondition = "X-Watchdog-Handler"

// Values of HeaderHandlerCondition.
const (
	// HandlerNormal includes a handler that sleeps or wakes.
	HandlerNormal = "normal"
	// HandlerRestarting means that requests wait for a restart. It does not change the status of /_/ready.
	HandlerRestarting = "restarting"
	// HandlerFailed comes with the status 503. A request still causes a start, and gets the reason if that fails too.
	HandlerFailed = "failed"
)

// HeaderHasOtherPod is set to "true" by weir if it can send the request to another pod. A request that would wait for
// a handler that restarts or has failed then gets RejectRestart.
const HeaderHasOtherPod = "X-Weir-Has-Other"

// HeaderDeferRestart is set to "true" by weir while so many other pods restart that this one should serve on, although
// it has reached handler_max_requests. It applies until a request arrives without it.
const HeaderDeferRestart = "X-Weir-Defer-Restart"
