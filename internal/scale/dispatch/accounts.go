package dispatch

import "github.com/weir-run/weir/internal/scale/memory"

// MemoryAccounts are a function's parts of weir's own memory, for the gateway. Submissions are the requests that bring new calls.
type MemoryAccounts struct {
	Requests, Forwarded, Buffers, Submissions, NewCalls, NewCallCopies, CallBuffers *memory.Account
}

func newMemoryAccounts(b *memory.Budget) MemoryAccounts {
	return MemoryAccounts{
		Requests: b.NewAccount(memory.Request), Forwarded: b.NewAccount(memory.Forwarded), Buffers: b.NewAccount(memory.Buffer), Submissions: b.NewAccount(memory.Request),
		NewCalls: b.NewAccount(memory.NewCall), NewCallCopies: b.NewAccount(memory.NewCallCopy), CallBuffers: b.NewAccount(memory.CallBuffer),
	}
}

// Memory returns Config.Memory, or its default.
func (r *Registry) Memory() *memory.Budget { return r.cfg.Memory }
