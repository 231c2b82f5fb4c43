package local

import (
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/proctable"
)

// CountRunnable is proctable.CountRunnable for the fwatchdogs of a function.
func (p *Provider) CountRunnable(ref function.Ref) (threads, handlers int) {
	var watchdogs []int
	p.mu.Lock()
	for _, r := range p.started {
		if r.def.ref == ref && r.reservation != nil && r.reservation.pid != 0 {
			watchdogs = append(watchdogs, r.reservation.pid)
		}
	}
	p.mu.Unlock()
	for _, pid := range watchdogs {
		runnable, children := proctable.CountRunnable(pid)
		threads, handlers = threads+runnable, handlers+children
	}
	return threads, handlers
}
