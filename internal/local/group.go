package local

import (
	"slices"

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
	all := []*definition{d}
	for i := 0; i < len(all); i++ {
		for _, ref := range all[i].spec.DependsOn {
			if next := byRef[ref]; next != nil && !slices.Contains(all, next) {
				all = append(all, next)
			}
		}
	}
	return all
}
