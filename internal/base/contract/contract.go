// Package contract defines the names that fwatchdog and weir both use: paths,
// headers, header values, statuses and metrics.
package contract

import (
	"strings"
	"time"
	"uuid"
)

// Paths that the watchdog serves itself. Requests for other paths go to the handler.
const (
	HealthPath = "/_/health"
	ReadyPath  = "/_/ready"
)

// PeerDemandReportPath is served on the metrics port. The instances of weir read each other's demand
// from it, as a fleet.DemandReport in JSON.
const PeerDemandReportPath = "/demand"

// LeaderActivityPath is served on the metrics port. Other instances of weir read the leader's load and scaling
// decisions from it, for their dashboards.
const LeaderActivityPath = "/activity"

// LeaderExplanationPath is served on the metrics port. Other instances of weir read the leader's last decision
// about one function from it.
const LeaderExplanationPath = "/explanation"

// PeerReadyPath is also served on the metrics port. The response has the status 204 if this replica of weir
// accepts connections to the Services of functions.
const PeerReadyPath = "/readyz"

// EnvParentPipeFD is the environment variable with which weir starts a fwatchdog on its own machine: the
// number of a descriptor. fwatchdog stops when its other end is closed, and writes each Event to it.
// Each byte that it reads wakes the handler. weir writes them only for handler_sleep=hibernate.
const EnvParentPipeFD = "WEIR_PARENT_PIPE"

// Headers, in canonical form.
const (
	// HeaderReject is the reason why a request was rejected. It means that the handler
	// has not received the request, so that it can be sent to another pod.
	HeaderReject = "X-Watchdog-Reject"
	// HeaderInterrupted marks the 502 for a handler that exited, or closed the connection,
	// while it handled the request. An idempotent request can be sent to another pod.
	// With the value RejectDraining, it marks any 5xx for an asynchronous call whose handler has got its stop signal.
	HeaderInterrupted = "X-Watchdog-Interrupted"
	// HeaderInternalResponse marks a response of the watchdog, not of the handler.
	HeaderInternalResponse = "X-Openfaas-Internal"
	// HeaderDuration is how long the handler took, in seconds, formatted with %f.
	HeaderDuration = "X-Duration-Seconds"
	// HeaderTimeout is a time limit of the client, as a Go duration.
	HeaderTimeout = "X-Timeout"
	// HeaderAsyncTimeout is how long an asynchronous call may take, as a Go duration. Only the gateway
	// sets it. It replaces the watchdog's defaults, but no timeout that is set.
	HeaderAsyncTimeout = "X-Weir-Async-Max-Time"
	// HeaderGracePeriod accompanies HeaderAsyncTimeout. It is the time between the pod's SIGTERM and its SIGKILL, as a
	// Go duration, which a container cannot find out itself.
	HeaderGracePeriod = "X-Weir-Grace-Period"
	// HeaderProbe with the value ProbeStarted makes HealthPath fail until the handler has started. Programs that do not know
	// it respond as usual, which not all do for an unknown query.
	HeaderProbe  = "X-Watchdog-Probe"
	ProbeStarted = "started"
	// HeaderTimeoutExceeded is set if a time limit has ended the request. It names the limit and its value.
	HeaderTimeoutExceeded = "X-Watchdog-Timeout"
	// HeaderSlotHeld is set with HeaderTimeoutExceeded if the request keeps its slot, because the handler may still work on it.
	// It says how long the request may keep the slot, as a Go duration.
	HeaderSlotHeld = "X-Watchdog-Held"
	// HeaderDeadline is in the handler's response to an asynchronous call. It has the time after
	// the call's arrival at which the watchdog aborts the response, as a Go duration, a space, and
	// the value of HeaderTimeoutExceeded for that case.
	HeaderDeadline = "X-Watchdog-Deadline"
	// HeaderCallID identifies a request in gateway, watchdog and handler.
	HeaderCallID = "X-Call-Id"
	// HeaderStartTime is when a gateway received the request, or accepted the asynchronous call,
	// in Unix nanoseconds, as in OpenFaaS.
	HeaderStartTime = "X-Start-Time"
	// HeaderCallbackURL is where the result of an asynchronous call is sent.
	HeaderCallbackURL = "X-Callback-Url"
	// HeaderForwardedFor lists the addresses of the client and of proxies.
	HeaderForwardedFor = "X-Forwarded-For"
	// HeaderLocalProxy is the address of a proxy on weir's machine, or before a function's Service, which weir has left out of HeaderForwardedFor.
	HeaderLocalProxy = "X-Weir-Local-Proxy"
	// HeaderPeerAddress is the address from which the watchdog received a request that already named a client.
	HeaderPeerAddress = "X-Watchdog-Peer"
	// HeaderVisitor has the IP address of a caller of a local weir who is not on loopback. The replica's fwatchdog removes it,
	// and treats the request as one from there. It needs no secret, because it can only take trust away.
	HeaderVisitor = "X-Weir-Visitor"
	// HeaderAttemptNumber is the number of the attempt. It is only set if a pod may already
	// have received the request in an earlier attempt.
	HeaderAttemptNumber = "X-Weir-Try"
	// HeaderMaxInflight and HeaderMaxQueue are set by /_/ready.
	HeaderMaxInflight = "X-Watchdog-Max-Inflight"
	HeaderMaxQueue    = "X-Watchdog-Max-Queue"
	// HeaderLightRequests is set by /_/ready to light_requests, unless that is empty.
	HeaderLightRequests = "X-Watchdog-Light-Requests"
	// HeaderFairQueue is set by /_/ready to fair_queue, unless that is empty.
	HeaderFairQueue = "X-Watchdog-Fair-Queue"
)

// StatusClientClosed is logged and counted if the client closed the connection before it
// received the response. It is nginx's status for this case.
const StatusClientClosed = 499

// StreamWindowSize is how many bytes of a request body with HTTP/2 fwatchdog receives before it admits
// the request. weir keeps at least that much, so that it can send a rejected request to another pod.
const StreamWindowSize = 64 << 10

// IdleConnectionTimeout is how long fwatchdog, and by default weir, keeps a client's unused connection. A load balancer
// must close it first, or a request can meet the close and fail. Those of Google wait for 600 s.
const IdleConnectionTimeout = 620 * time.Second

// maxCallIDLength limits a call ID, in bytes.
const maxCallIDLength = 256

// ValidCallID reports whether a client's call ID is used as it is: 1 to 256 visible
// ASCII characters without quotes, backslashes, $, < and >, which are not safe in all
// logs. This includes the IDs of AWS (Root=1-…-…;Sampled=1), Google Cloud (…/0;o=1) and
// W3C Trace Context.
func ValidCallID(id string) bool {
	for i := range len(id) {
		if c := id[i]; c <= ' ' || c > '~' || strings.IndexByte("\"'`\\$<>", c) >= 0 {
			return false
		}
	}
	return id != "" && len(id) <= maxCallIDLength
}

// FormatCallID returns a random UUID (RFC 9562, version 4) made of random bytes.
func FormatCallID(b [16]byte) string {
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return uuid.UUID(b).String()
}

// Values of HeaderInternalResponse.
const (
	InternalHeaderWatchdog   = "of-watchdog"
	InternalHeaderMiddleware = "faas-middleware"
)

// Values of HeaderReject, and of the reason label of MetricRejected. Each Resource is one too, if it is nearly used up.
const (
	RejectInflight = "inflight"
	RejectQueue    = "queue"
	RejectDraining = "draining"
	// RejectHandlerDown is used with status 502: the handler has exited, or accepts no
	// connections.
	RejectHandlerDown = "handler"
	// RejectRestart is only for requests with HeaderHasOtherPod.
	RejectRestart = "restart"
	// RejectNoCapacity follows ControlDenyAdmission. weir passes the response on, with this value in HeaderError.
	RejectNoCapacity = "room"
)

// InterruptedConnection is the value of HeaderInterrupted for an asynchronous call whose handler has only closed the connection: none
// of its processes has ended. RejectHandlerDown means that one has, or that this is unknown.
const InterruptedConnection = "connection"

// Values of the label cause of MetricDrainRisk.
const (
	DrainRiskNoExecTimeout        = "exec_timeout"
	DrainRiskShortShutdownTimeout = "shutdown_timeout"
	DrainRiskStreams              = "streams"
	DrainRiskWaiting              = "waiting"
)

// Values of the label limit of MetricCallDrainSeconds.
const (
	DrainLimitShutdownTimeout = "shutdown_timeout"
	DrainLimitGracePeriod     = "grace_period"
)

// Metrics of the watchdog.
const (
	MetricRequests            = "http_requests_total"
	MetricDuration            = "http_request_duration_seconds"
	MetricInFlight            = "http_requests_in_flight"
	MetricInFlightSeconds     = "http_requests_in_flight_seconds_total"
	MetricLastStart           = "http_last_request_start_timestamp_seconds"
	MetricMaxInflight         = "watchdog_max_inflight"
	MetricHighestInflight     = "watchdog_max_inflight_highest"
	MetricQueueDepth          = "watchdog_queue_depth"
	MetricQueueSeconds        = "watchdog_queue_depth_seconds_total"
	MetricQueueRatio          = "queue_ratio"
	MetricQueueWait           = "watchdog_queue_wait_seconds"
	MetricRejected            = "watchdog_rejected_total"
	MetricLightRequests       = "watchdog_light_requests_total"
	MetricLightInFlight       = "watchdog_light_requests_in_flight"
	MetricProbeRequests       = "watchdog_probe_requests_total"
	MetricUpstreamConnections = "watchdog_upstream_connections_total"
	MetricResourceUsage       = "watchdog_resource_usage_ratio"
	MetricShortageSeconds     = "watchdog_resource_shortage_seconds"
	MetricRequestsHeld        = "watchdog_requests_held"
	MetricHeldSeconds         = "watchdog_held_seconds_total"
	MetricWaitSeconds         = "watchdog_wait_seconds"
	MetricIdleMemory          = "watchdog_idle_memory_bytes"
	MetricRequestMemory       = "watchdog_request_memory_bytes"
	MetricMemoryPeak          = "watchdog_memory_peak_ratio"
	MetricRequestsPaused      = "watchdog_requests_paused"
	MetricPauses              = "watchdog_request_pauses_total"
	MetricRequestsOutOfMemory = "watchdog_requests_out_of_memory_total"
	MetricReady               = "watchdog_ready"
	MetricDrainSeconds        = "watchdog_drain_seconds"
	MetricDrainRisk           = "watchdog_drain_risk"
	MetricCallDrainSeconds    = "watchdog_call_drain_seconds"
	MetricCPUSeconds          = "watchdog_cpu_seconds_total"
	MetricLogLinesDropped     = "watchdog_log_lines_dropped_total"
	MetricAsleep              = "watchdog_handler_asleep"
	MetricHandlerBusy         = "watchdog_handler_busy"
	MetricHibernatedBytes     = "watchdog_handler_hibernated_bytes"
	MetricHibernations        = "watchdog_handler_hibernations_total"
	MetricSleeps              = "watchdog_handler_sleeps_total"
	MetricRestarts            = "watchdog_handler_restarts_total"
	MetricRestartSeconds      = "watchdog_handler_restart_seconds_total"
	MetricWakes               = "watchdog_handler_wakes_total"
	MetricWakeSeconds         = "watchdog_handler_wake_seconds"
	// MetricRunnableThreads is the number of the handler's threads that have a processor or wait for one.
	MetricRunnableThreads = "watchdog_runnable_threads"
	// MetricAbandonedRequests is the number of requests that have timed out or lost their client, and still hold a slot.
	MetricAbandonedRequests = "watchdog_abandoned_requests"
	// MetricAbandonedCompleted counts the abandoned requests that a server has answered later, with a status below 500.
	MetricAbandonedCompleted = "watchdog_abandoned_completed_total"
	// MetricCrashes counts the exits of a serving handler that fwatchdog has restarted. It is present with handler_restart.
	MetricCrashes = "watchdog_handler_crashes_total"
	// MetricOOMKills counts the OOM kills that fwatchdog has survived.
	MetricOOMKills = "watchdog_oom_kills_total"
	// MetricOOMLimit is the limit on requests after repeated OOM kills, and MetricSuggestedInflight the max_inflight that avoids
	// these kills. Both are 0 without such a limit.
	MetricOOMLimit          = "watchdog_oom_limit"
	MetricSuggestedInflight = "watchdog_suggested_max_inflight"
)

// The values of the label of MetricMemoryPeak.
const (
	PeakBaseCold = "cold"
	PeakBaseWarm = "warm"
)
