package dispatch

import "github.com/weir-run/weir/internal/scale/memory"

// MemoryAccounts are a function's parts of weir's own memory, for the gateway.
type MemoryAccounts struct {
	// Requests has what a request needs from its arrival on, and Forwarded what it adds when it gets a slot. They are apart, so
	// that the admitted requests leave room for their own start.
	Requests, Forwarded *memory.Account
	// Waiting takes the place of Requests while a request waits behind others.
	Waiting *memory.Account
	// Submissions are the requests that bring new calls. NewCalls has their bodies, and NewCallCopies the writes to the store.
	Submissions, NewCalls, NewCallCopies *memory.Account
	Buffers, CallBuffers                 *memory.Account
}

func newMemoryAccounts(b *memory.Budget) MemoryAccounts {
	return MemoryAccounts{
		Requests:      b.NewAccount(memory.Request),
		Forwarded:     b.NewAccount(memory.Request),
		Waiting:       b.NewAccount(memory.Waiting),
		Submissions:   b.NewAccount(memory.Request),
		NewCalls:      b.NewAccount(memory.NewCall),
		NewCallCopies: b.NewAccount(memory.Write),
		Buffers:       b.NewAccount(memory.Buffer),
		CallBuffers:   b.NewAccount(memory.CallBuffer),
	}
}

// Memory returns Config.Memory, or its default.
func (r *Registry) Memory() *memory.Budget { return r.cfg.Memory }
