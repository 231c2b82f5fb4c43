package contract

// HeaderRequeue is set by weir while the function can get more pods. The guards of a watchdog
// with max_queue then hold the request only as long as they would without a queue. The value is "true", or
// a duration that also limits the wait for a slot; older watchdogs ignore that.
const HeaderRequeue = "X-Weir-Hand-Back"
