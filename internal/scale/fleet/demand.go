package fleet

import "time"

// DemandReport is the demand at one gateway. The leader reads it from every instance. Totals count
// from the start of the gateway.
type DemandReport struct {
	// Gateway identifies one run of a gateway: it differs after a restart.
	Gateway string    `json:"gateway"`
	Now     time.Time `json:"now"`
	// Functions are all functions that this gateway has had requests for. If Since is
	// not 0 they are only those that may have changed since that revision. If a function
	// is listed twice, because it was deleted and created again, the second one counts.
	Functions []Demand `json:"functions"`
	// Revision identifies this report in a later request for changes; it is never 0.
	// Since is the revision that was requested, 0 if Functions are complete.
	Revision int64 `json:"mark,omitempty"`
	Since    int64 `json:"since,omitempty"`
}

// The query parameters of a request for changes are the Revision and the Gateway of an
// earlier DemandReport. A gateway that does not know them returns a complete report.
const (
	DemandQuerySince   = "since"
	DemandQueryGateway = "gateway"
)

// Demand is the demand for one function at one gateway.
type Demand struct {
	// Function is NAME.NAMESPACE.
	Function string `json:"function"`
	// Running requests were sent to a pod, Waiting ones wait for one. The seconds are
	// their integrals over time. Running is at least 1 while a pod has Connections or light requests, so that a leader
	// of any version keeps the function.
	Running        int     `json:"running"`
	Waiting        int     `json:"held"`
	RunningSeconds float64 `json:"runningSeconds"`
	WaitingSeconds float64 `json:"heldSeconds"`
	// Requests counts all requests.
	Requests uint64 `json:"calls"`
	// Light counts the requests that matched light_requests.
	Light uint64 `json:"light,omitempty"`
	// OnlyLight: the one request in Running or Waiting stands for light requests, and is no load.
	OnlyLight bool `json:"onlyLight,omitempty"`
	// Rejected counts the requests of clients that no pod could accept.
	Rejected uint64 `json:"rejected,omitempty"`
	// Failures are only displayed. A report may lack them during a rolling update.
	Failures Failures `json:"failures,omitzero"`
	// LastStart and LastEnd are when a request last arrived and ended, LastWake is when
	// a wake-up was last requested. Zero means never.
	LastStart time.Time `json:"lastStart,omitzero"`
	LastEnd   time.Time `json:"lastEnd,omitzero"`
	LastWake  time.Time `json:"lastWake,omitzero"`
	// NeededBy is the function whose request caused LastWake, and Awaits the dependency that requests wait for.
	// Both are NAME.NAMESPACE or empty, and only displayed.
	NeededBy string `json:"neededBy,omitempty"`
	Awaits   string `json:"awaits,omitempty"`
	// DependencyDown: requests have waited for Awaits for a whole hold time.
	DependencyDown bool `json:"dependencyDown,omitempty"`
	// LongestCallSeconds is the duration of the longest recent asynchronous call, which may still run. It is 0 if there was none.
	LongestCallSeconds float64 `json:"longestCallSeconds,omitempty"`
	// Tagged and Untagged are the parts of Running and Waiting that weir/sessions binds to one pod. Tagged requests name
	// their pod, and untagged ones all share the same.
	Tagged   RequestMeter `json:"tagged,omitzero"`
	Untagged RequestMeter `json:"untagged,omitzero"`
	// Pods has the existing pods by name.
	Pods map[string]PodDemand `json:"pods,omitempty"`
}

// RequestMeter is a number of open requests, and its integral over time.
type RequestMeter struct {
	Open    int     `json:"open"`
	Seconds float64 `json:"seconds"`
}

// PodDemand is what one gateway sends to one pod.
type PodDemand struct {
	UID            string  `json:"uid"`
	Running        int     `json:"running"`
	RunningSeconds float64 `json:"seconds"`
	// Attempts counts the requests that the pod accepted, Rejected those that it
	// rejected. The gateway retries rejected ones, so they are no additional demand.
	Attempts uint64 `json:"calls"`
	Rejected uint64 `json:"refused"`
	// AsyncCalls is how many of Running are asynchronous calls.
	AsyncCalls int `json:"asyncCalls,omitempty"`
	// Connections counts the long-lived connections that keep the pod. They are no load.
	Connections int `json:"connections,omitempty"`
	// Light counts the light requests that run. They also keep the pod, and are no load.
	Light int `json:"light,omitempty"`
	// LastSession is when a session last used the pod. While one has a request or connection open, it is the time of the report.
	LastSession time.Time `json:"lastSession,omitzero"`
	// Home is true for the pod that gets the untagged requests.
	Home bool `json:"home,omitempty"`
	// SessionStreams is how many of Running are event streams and WebSockets of sessions.
	SessionStreams int `json:"sessionStreams,omitempty"`
	// Limit is Pod.LearnedLimit.
	Limit int `json:"limit,omitempty"`
	// LastSuccess is when the pod last served a request without a failure. LastUnhealthy is its last failure if it is
	// unhealthy: it only fails while others work, and the gateway has ejected it. Otherwise LastUnhealthy is zero.
	LastSuccess   time.Time `json:"lastSuccess,omitzero"`
	LastUnhealthy time.Time `json:"lastSick,omitzero"`
}
