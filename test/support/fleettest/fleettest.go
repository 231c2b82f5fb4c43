// Package fleettest has functions, pods and a provider for tests that fill a fleet themselves.
package fleettest

import (
	"context"
	"fmt"
	"sync"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Provider is a provider that records its calls.
type Provider struct {
	OnWake func(ctx context.Context, ref function.Ref, replicas int) error // may be nil

	mu       sync.Mutex
	wakes    []function.Ref
	scales   []string // NAME.NAMESPACE=REPLICAS
	scaleErr error
	events   []function.Event
}

// Wake calls OnWake.
func (p *Provider) Wake(ctx context.Context, ref function.Ref, replicas int) error {
	p.mu.Lock()
	p.wakes = append(p.wakes, ref)
	p.mu.Unlock()
	if p.OnWake == nil {
		return nil
	}
	return p.OnWake(ctx, ref, replicas)
}

// Scale changes nothing.
func (p *Provider) Scale(_ context.Context, ref function.Ref, replicas int, version string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.scaleErr == nil {
		p.scales = append(p.scales, fmt.Sprintf("%s=%d%s", ref, replicas, version))
	}
	return p.scaleErr
}

// Event records the event.
func (p *Provider) Event(_ function.Ref, e function.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.events = append(p.events, e)
}

// FailScale makes Scale return err.
func (p *Provider) FailScale(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.scaleErr = err
}

// WakeCount returns how often Wake was called.
func (p *Provider) WakeCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.wakes)
}

// TakeCalls returns the calls since the last TakeCalls.
func (p *Provider) TakeCalls() (wakes []function.Ref, scales []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wakes, scales = p.wakes, p.scales
	p.wakes, p.scales = nil, nil
	return wakes, scales
}

// TakeEvents returns the events since the last TakeEvents.
func (p *Provider) TakeEvents() []function.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	events := p.events
	p.events = nil
	return events
}

// NewFunction returns a function in the namespace ns. Its pods are named NAME-0,
// NAME-1 and so on.
func NewFunction(name string, replicas, pods int) *function.Function {
	fn := &function.Function{Ref: RefOf(name), Kind: function.KindDeployment, Spec: function.Spec{Min: 1, Max: 20}, Replicas: replicas}
	for i := range pods {
		pod := fmt.Sprintf("%s-%d", name, i)
		fn.Pods = append(fn.Pods, function.Pod{Name: pod, UID: pod, Addr: fmt.Sprintf("127.0.0.1:%d", 1+i), Ready: true})
	}
	return fn
}

// RefOf returns the function with this name in the namespace ns.
func RefOf(name string) function.Ref { return function.Ref{Name: name, Namespace: "ns"} }

// Put adds a function to the fleet and sets the status of all its pods.
func Put(f *fleet.Fleet, fn *function.Function, status fleet.PodStatus) *fleet.Entry {
	f.Put(fn)
	e := f.Get(fn.Ref)
	for _, p := range e.Pods() {
		p.SetStatus(status)
	}
	return e
}

// WatchdogStatus is the status of a started fwatchdog with room.
func WatchdogStatus(maxInflight, maxQueue int) fleet.PodStatus {
	return fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true, MaxInflight: maxInflight, MaxQueue: maxQueue}
}

var (
	// NoWatchdogStatus is the status of a started pod without fwatchdog.
	NoWatchdogStatus = fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true}
	// NoResourcesStatus is the status of a fwatchdog that lacks memory, for example.
	NoResourcesStatus = fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, LacksResources: true, MaxInflight: 10}
)
