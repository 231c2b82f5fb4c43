package contract

// HeaderHandBack is set by weir while the function can get more pods. The guards of a watchdog
// with max_queue then hold the request only as long as they would without a queue.
const HeaderHandBack = "X-Weir-Hand-Back"
