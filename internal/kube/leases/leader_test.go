package leases

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A suspended process must notice by the clock that its Lease has expired.
func TestSuspendedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewElection(Config{})
		ctx, cancel := context.WithCancel(t.Context())
		now := time.Now()
		if l.IsLeader() {
			t.Error("leader before the election")
		}
		l.term.Store(&ctx)
		l.renewed.Store(&now)
		time.Sleep(LeaderLeaseDuration - time.Millisecond)
		if !l.IsLeader() {
			t.Error("not the leader before the Lease expires")
		}
		time.Sleep(time.Millisecond)
		if l.IsLeader() {
			t.Error("leader after the Lease has expired")
		}
		again := time.Now()
		l.renewed.Store(&again)
		if !l.IsLeader() {
			t.Error("not the leader after a renewal")
		}
		if cancel(); l.IsLeader() {
			t.Error("leader after the end of the term")
		}
	})
}
