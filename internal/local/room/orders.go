package room

import (
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// Order is what the owner is to do for the Scheduler.
type Order struct {
	Kind OrderKind
	// Replica is nil only for ScaleToZero, which has Function. Message belongs to Send, and Dependency to AwaitDependency.
	Replica    *Replica
	Function   *Function
	Message    contract.ControlMessage
	Dependency function.Ref
}

// OrderKind says what that is.
type OrderKind uint8

const (
	// Start lets the replica start its process.
	Start OrderKind = iota
	// Send passes a message to its fwatchdog.
	Send
	// MarkReady notes that its start has succeeded.
	MarkReady
	// AwaitDependency shows that it wakes when a dependency has started.
	AwaitDependency
	// Retire stops it in the usual order, and StopNow before its dependents.
	Retire
	StopNow
	// ScaleToZero retires all replicas of Function.
	ScaleToZero
)

// TakeOrders returns the orders since the last call.
func (sc *Scheduler) TakeOrders() []Order {
	orders := sc.orders
	sc.orders = nil
	return orders
}

func (sc *Scheduler) order(o Order) { sc.orders = append(sc.orders, o) }

func (s *reservation) send(message contract.ControlMessage) {
	s.scheduler.order(Order{Kind: Send, Replica: s.replica, Message: message})
}

func (f *Function) scaleToZero() {
	f.Want = 0
	f.scheduler.order(Order{Kind: ScaleToZero, Function: f})
}
