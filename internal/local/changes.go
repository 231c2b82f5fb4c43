package local

import (
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A reload changes a function after its dependents, because they may need it to save their data. The caller holds the
// Provider's mu.

// replaceTime limits the wait for a dependent's old replica that serves until a new one is ready. The new one may need
// the new dependency.
const replaceTime = 30 * time.Second

// change is what a reload does to one function. old is nil if it adds it, and def if it removes it.
type change struct {
	old *workload
	def *definition
}

func (p *Provider) changesTo(functions []*definition) (changes []change) {
	removed := maps.Clone(p.functions)
	for _, d := range functions {
		changes = append(changes, change{p.functions[d.ref], d})
		delete(removed, d.ref)
	}
	for _, w := range removed {
		changes = append(changes, change{old: w})
	}
	return changes
}

// stops reports whether the change ends processes.
func (c change) stops() bool { return c.old != nil && (c.def == nil || !c.def.sameProcess(c.old.def)) }

// applyInOrder releases mu while it waits.
func (p *Provider) applyInOrder(changes []change) {
	patient := true
	defer time.AfterFunc(replaceTime, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		patient = false
		p.turns.Broadcast()
	}).Stop()
	for len(changes) > 0 {
		i := slices.IndexFunc(changes, func(c change) bool {
			return !c.stops() || !p.followsAnother(c, changes) && !p.isNeededToSave(c.old, patient)
		})
		if i < 0 {
			p.turns.Wait()
			continue
		}
		p.apply(changes[i])
		changes = slices.Delete(changes, i, i+1)
	}
}

// followsAnother reports whether one of the pending changes stops a dependent. In a cycle, neither change follows.
func (p *Provider) followsAnother(c change, pending []change) bool {
	return slices.ContainsFunc(pending, func(other change) bool {
		return p.needs(other.old, c.old) && other.stops() && !p.needs(c.old, other.old)
	})
}

// isNeededToSave reports whether a replica of a dependent of w stops, or with replaced also whether one will.
func (p *Provider) isNeededToSave(w *workload, replaced bool) bool {
	return slices.ContainsFunc(p.started, func(r *replica) bool {
		ends := r.stopping || replaced && !r.def.sameProcess(r.w.def)
		return ends && r.w != w && p.leadsTo(r.def.spec.DependsOn, w)
	})
}

// needs reports whether dependent, which may be nil, depends on w, also through others.
func (p *Provider) needs(dependent, w *workload) bool {
	return dependent != nil && p.leadsTo(dependent.def.spec.DependsOn, w)
}

func (p *Provider) leadsTo(dependencies []function.Ref, w *workload) bool {
	return slices.ContainsFunc(dependencies, func(ref function.Ref) bool {
		return p.functions[ref] != nil && slices.Contains(p.functions[ref].withDependencies(), w)
	})
}

func (p *Provider) apply(c change) {
	if c.old != nil && c.def != nil && (c.old.def.addr != "") == (c.def.addr != "") {
		p.redefine(c.old, c.def)
		return
	}
	if c.old != nil {
		p.remove(c.old)
	}
	if c.def != nil {
		w := p.add(c.def)
		p.reportInvalidSettings(w)
		w.publish()
	}
}
