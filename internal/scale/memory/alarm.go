package memory

import (
	"context"
	"sync/atomic"
)

// AfterNearlyFull calls f in its own goroutine when a measurement finds so much live memory that garbage has less than its
// room. Only memory that is really in use counts, not reservations. stop cancels the call, as with context.AfterFunc.
func (b *Budget) AfterNearlyFull(f func()) (stop func() bool) {
	return context.AfterFunc(b.nearlyFull.next.Load().ctx, f)
}

func (m *measurement) isNearlyFull(live int64) bool {
	return live > m.forRuntime-garbageRoom(m.forRuntime)
}

// An alarm is a context that is replaced each time that it ends.
type alarm struct{ next atomic.Pointer[alarmRound] }

type alarmRound struct {
	ctx    context.Context
	cancel context.CancelFunc
}

// raise ends the current round, and begins the next. Its first call only begins one.
func (a *alarm) raise() {
	next := &alarmRound{}
	next.ctx, next.cancel = context.WithCancel(context.Background())
	if ended := a.next.Swap(next); ended != nil {
		ended.cancel()
	}
}
