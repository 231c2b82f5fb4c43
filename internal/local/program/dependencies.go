package program

import (
	"cmp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
)

// resolveDependencies sets the needs of each definition. In a cycle, it ignores the same dependency as the Fleet.
func (r *Stack) resolveDependencies() {
	byRef, specs := map[function.Ref]*Definition{}, map[function.Ref]*function.Spec{}
	for _, d := range r.Functions {
		byRef[d.Ref], specs[d.Ref] = d, &d.Spec
	}
	ignored := function.CheckDependencies(specs)
	edges := func(d *Definition) []function.Ref {
		return slices.DeleteFunc(slices.Clone(d.Spec.DependsOn), func(to function.Ref) bool {
			_, is := ignored[function.DependencyEdge{From: d.Ref, To: to}]
			return is
		})
	}
	for _, d := range r.Functions {
		for _, needed := range Reachable(d, byRef, edges)[1:] {
			d.Needs = append(d.Needs, needed.Ref)
		}
	}
}

// Reachable returns first, and all that its edges lead to.
func Reachable[T comparable](first T, byRef map[function.Ref]T, edges func(T) []function.Ref) []T {
	all := []T{first}
	for i := 0; i < len(all); i++ {
		for _, ref := range edges(all[i]) {
			if next, ok := byRef[ref]; ok && !slices.Contains(all, next) {
				all = append(all, next)
			}
		}
	}
	return all
}

// GroupShare returns what one replica holds of its group.
func (d *Definition) GroupShare() capacity.Share {
	return cmp.Or(capacity.ShareOf(d.Spec.GroupShare), capacity.WholeGroup)
}

// checkGroupConflicts reports the functions that need more members of a group at the same time than fit into it.
func (r *Stack) checkGroupConflicts() {
	byRef := map[function.Ref]*Definition{}
	for _, d := range r.Functions {
		byRef[d.Ref] = d
	}
	for _, d := range r.Functions {
		members := map[string][]string{}
		shares := map[string]capacity.Share{}
		for _, needed := range Reachable(d, byRef, func(d *Definition) []function.Ref { return d.Spec.DependsOn }) {
			group := needed.Spec.Group
			members[group] = append(members[group], needed.Ref.Name)
			shares[group] += needed.GroupShare()
			if group != "" && shares[group] > capacity.WholeGroup {
				r.addError(d.Source.Position, "%s: weir/depends-on needs %s at the same time, but they take turns in the weir/group %s: remove one of them from the group, or give each a weir/group-share so that they fit together",
					d.Ref.Name, strings.Join(members[group], " and "), group)
				break
			}
		}
	}
}
