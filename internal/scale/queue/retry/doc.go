// Package retry decides when a failed asynchronous call is tried again.
//
// BackOff and After give the wait of a single call: it doubles with each attempt, unless the response has a Retry-After.
//
// That is not enough when many calls fail for one cause, such as a rate limit or an outage behind the function. Their
// retries would use up their attempts before the cause has gone. Each function therefore has a Pacer. It infers such a
// FailureMode from the results of all attempts, and then lets only some retries start. The others wait in the store.
//
// The package has no clock, and does not reach the store. The caller passes the time, and carries out the decisions.
package retry
