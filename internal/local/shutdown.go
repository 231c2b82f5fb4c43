package local

import (
	"slices"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// stopInOrder stops each function after its dependents have ended, because they may need it to save their data.
func (p *Provider) stopInOrder() {
	for {
		changed := p.fleet.Changed()
		if p.stopUnneeded() {
			return
		}
		<-changed
	}
}

// stopUnneeded stops the functions whose dependents have no replicas. It returns true if no others run.
func (p *Provider) stopUnneeded() (done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	dependents, done := p.fleet.Dependencies().Dependents, true
	for ref, w := range p.functions {
		needed := slices.ContainsFunc(dependents[ref], func(e *fleet.Entry) bool { return !e.Function().Fixed && len(e.Pods()) > 0 })
		for !needed && len(w.active) > 0 {
			w.stop(w.active[0])
		}
		done = done && len(w.active) == 0
	}
	return done
}
