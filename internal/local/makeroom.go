package local

import (
	"time"

	"github.com/weir-run/weir/internal/local/room"
)

// Package room decides when replicas may start and wake. This file gives it the facts, and carries out its orders.

// roundDebounce lets one round handle a burst of events.
const roundDebounce = 5 * time.Millisecond

// makeRoom makes rounds until done is closed. It takes the lock itself.
func (p *Provider) makeRoom(done <-chan struct{}) {
	for {
		var next <-chan time.Time
		if pause := p.makeRound(); pause > 0 {
			next = time.After(pause)
		}
		time.Sleep(roundDebounce)
		select {
		case <-next:
		case <-p.room.Changed():
		case <-done:
			p.mu.Lock()
			defer p.mu.Unlock()
			p.room.Close()
			return
		}
	}
}

// makeRound takes the lock itself, but not while it measures processes.
func (p *Provider) makeRound() (untilNext time.Duration) {
	uses := p.cfg.Uses()
	p.mu.Lock()
	p.describeForRoom()
	due := p.room.BeginRound(p.usageWithPendingStops(uses), time.Now())
	p.obeyRoom()
	p.mu.Unlock()

	for _, m := range due {
		m.Take()
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.describeForRoom()
	p.room.Record(due, now)
	p.obeyRoom()
	p.room.Decide(now)
	p.obeyRoom()
	untilNext = p.room.EndRound()
	for _, w := range p.functions {
		if w.room.Status() != w.publishedRoom {
			w.publish()
		}
	}
	return untilNext
}

func (p *Provider) obeyRoom() {
	orders := p.room.TakeOrders()
	p.batchStops(func() {
		for _, order := range orders {
			p.obey(order)
		}
	})
	if len(orders) > 0 {
		p.describeForRoom()
	}
}

func (p *Provider) obey(order room.Order) {
	switch r := p.replicas[order.Replica]; order.Kind {
	case room.Start:
		p.changed.Broadcast()
	case room.Send:
		r.run.process.Send(order.Message)
	case room.MarkReady:
		r.markReady()
	case room.AwaitDependency:
		if r.run.sleep.hibernates { // the autoscaler starts the dependencies of a function that is awake
			r.run.sleep = sleepState{kept: true, message: "wakes when its dependency " + order.Dependency.String() + " has started"}
			r.workload.publish()
		}
	case room.Retire:
		if !r.isRetired() {
			p.retire(r)
		}
	case room.StopNow:
		p.signalStop(r)
	case room.ScaleToZero:
		p.functions[order.Function.Def.Ref].resize(0)
	}
}

// awaitRoom waits until r may start a process, and returns false if it is stopped before. It takes the lock itself.
func (p *Provider) awaitRoom(r *replica) (admitted bool) {
	disk := room.FindVolume(r.def.Definition, p.cfg.TempDir)
	p.mu.Lock()
	defer p.mu.Unlock()
	r.room.Enqueue(disk)
	for r.room.IsQueued() && !r.stopping {
		p.changed.Wait()
	}
	return !r.stopping
}

// describeForRoom updates all facts that package room has.
func (p *Provider) describeForRoom() {
	for _, w := range p.functions {
		w.describeForRoom()
	}
	for _, r := range p.retired {
		if r.workload.deleted {
			r.workload.describeForRoom()
		}
	}
	p.room.Retired = roomReplicas(p.room.Retired, p.retired)
}

// describeForRoom updates those of one function.
func (w *workload) describeForRoom() {
	w.room.Def = w.def.Definition
	w.room.Want = w.want
	w.room.Active = roomReplicas(w.room.Active, w.active)
	w.room.Retired = roomReplicas(w.room.Retired, w.retired)
	for r := range w.replicas {
		r.room.UID = r.run.uid
		r.room.IsRetired = r.isRetired()
		r.room.IsBusy = r.run.work != ""
		r.room.HasExited = r.exit != nil
		r.room.FinishesCalls = r.finishesCalls()
		r.room.Needs = r.needs
		r.room.StopsAfter = roomReplicas(r.room.StopsAfter, r.stopsAfter)
	}
}

// roomReplicas overwrites list.
func roomReplicas(list []*room.Replica, replicas []*replica) []*room.Replica {
	list = list[:0]
	for _, r := range replicas {
		list = append(list, r.room)
	}
	return list
}
