package memory

// Kind is a use of memory.
type Kind int

// The kinds.
const (
	Request      Kind = iota // a request, stream or TCP connection
	Waiting                  // the same while it waits for a slot behind others
	Lookup                   // a request that reads from the store
	Buffer                   // a larger buffer, without which a request is only slower
	CallBuffer               // the same for a call
	NewCall                  // the body of a call that is not stored yet
	Call                     // a call that was fetched from the store
	Response                 // the part of a call's response that has arrived
	LastResponse             // all the rest of a response that has found no room as a Response
	Write                    // the copies of a call or result on the way to the store
	Read                     // what a client's query reads from the store, and its response
	Callback                 // a callback that was fetched from the store
	kinds
)

// unlimited is more than any memory, and leaves room for arithmetic.
const unlimited = 1 << 50

// A rule limits the accounts of one Kind. It has percentages, because floating-point arithmetic in each request lowers the
// clock of some processors: see bench/README.md.
type rule struct {
	// poolPercent is how much of the budget all accounts of the kind may hold together.
	poolPercent int64
	// percentOfFree is how much one account may hold, compared with what it leaves free in the pool. With 300, it stops at
	// three quarters of the pool.
	percentOfFree int64
	// mostBytes limits one account however much is free, unless it is 0.
	mostBytes int64
	// mayOverdraw gives the kind 1/overdraftDivisor of the limit, even if nothing is free.
	mayOverdraw bool
	// weighsSockets makes the buffers of sockets count socketWeight times against new reservations.
	weighsSockets bool
	// leavesStoreRoom keeps storeWorkingSet free for an embedded store, to which this work is going to write.
	leavesStoreRoom bool
	// work says what a lack of room is reported as.
	work work
}

// The comment of each rule begins with the share of the budget that one function gets if it is alone.
var rules = [kinds]rule{
	// 92 %. A request that does not fit is lost, so requests get the most. They also go on while caches fill the memory.
	Request: {poolPercent: 100, percentOfFree: 1200, mayOverdraw: true, weighsSockets: true, work: workRequest},
	// 60 %. Functions without pods would fill the memory with requests that cannot run, so all of these together leave 30 %
	// to those that can. In 512 MiB, one function still has room for the default of WEIR_HOLD_REQUESTS.
	Waiting: {poolPercent: 70, percentOfFree: 600, mayOverdraw: true, work: workRequest},
	// 86 %. All of these share one account. They can wait for seconds, so they must not use up the overdraft of requests.
	Lookup: {poolPercent: 100, percentOfFree: 600, mayOverdraw: true, work: workRequest},
	// 25 %. Speed must not take the memory that further requests need.
	Buffer: {poolPercent: 50, percentOfFree: 100},
	// 1.5 %. A call keeps its buffer while its response is paused, which is just when memory is short.
	CallBuffer: {poolPercent: 3, percentOfFree: 100},
	// 37 %. These bodies only wait for the store, and more of them would not make it faster.
	NewCall: {poolPercent: 75, percentOfFree: 100, mostBytes: 128 << 20, work: workSubmission},
	// 60 %. Calls can wait in the store, so all backlogs together leave a quarter to requests and responses.
	Call: {poolPercent: 75, percentOfFree: 400, leavesStoreRoom: true, work: workCall},
	// 75 %. Responses grow in steps, and could all be stuck halfway. So they leave room for LastResponse.
	Response: {poolPercent: 100, percentOfFree: 300, leavesStoreRoom: true},
	// 50 %. A response with this reservation needs no further one, so it ends and frees its memory.
	LastResponse: {poolPercent: 100, percentOfFree: 100, work: workResponse},
	// 8 %. A few writes at once keep the store busy.
	Write: {poolPercent: 25, percentOfFree: 50},
	// 25 %. Lists share one account, and other queries another. They can wait, so together they leave half to requests.
	// A large response has its own account while its client receives it.
	Read: {poolPercent: 50, percentOfFree: 100},
	// 50 %. All callbacks share one account, and a slow receiver must not make them fill a large memory.
	Callback: {poolPercent: 100, percentOfFree: 100, mostBytes: 128 << 20, work: workCallback},
}

// accountLimit returns mostBytes, or unlimited.
func (r *rule) accountLimit() int64 {
	if r.mostBytes == 0 {
		return unlimited
	}
	return r.mostBytes
}
