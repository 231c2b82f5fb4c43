package local

import (
	"github.com/weir-run/weir/internal/base/function"
)

// checkGroupConflicts reports the functions that need two members of one group at the same time.
func (r *stackDefinitions) checkGroupConflicts() {
	byRef := map[function.Ref]*functionDefinition{}
	for _, d := range r.functions {
		byRef[d.ref] = d
	}
	for _, d := range r.functions {
		members := map[string]*functionDefinition{}
		for _, needed := range d.selfAndDependencies(byRef) {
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

// selfAndDependencies returns d and all functions that run while it does.
func (d *functionDefinition) selfAndDependencies(byRef map[function.Ref]*functionDefinition) []*functionDefinition {
	return reachable(d, byRef, func(d *functionDefinition) []function.Ref { return d.spec.DependsOn })
}
