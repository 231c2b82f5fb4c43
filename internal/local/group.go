package local

import (
	"github.com/weir-run/weir/internal/base/function"
)

// checkGroups reports the functions that need two members of one group at the same time.
func (r *definitions) checkGroups() {
	byRef := map[function.Ref]*definition{}
	for _, d := range r.functions {
		byRef[d.ref] = d
	}
	for _, d := range r.functions {
		members := map[string]*definition{}
		for _, needed := range d.withDependencies(byRef) {
			group := needed.spec.Group
			if other := members[group]; other != nil && group != "" {
				r.addError(d.source.Position, "%s: weir/depends-on needs %s and %s at the same time, but they take turns in the weir/group %s: remove one of them from the group",
					d.ref.Name, other.ref.Name, needed.ref.Name, group)
				break
			}
			members[group] = needed
		}
	}
}

// withDependencies returns d and all functions that run while it does.
func (d *definition) withDependencies(byRef map[function.Ref]*definition) []*definition {
	return reachable(d, byRef, func(d *definition) []function.Ref { return d.spec.DependsOn })
}
