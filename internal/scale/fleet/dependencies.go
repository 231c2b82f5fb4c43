package fleet

import (
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// Dependencies says which functions depend on which. It is read-only.
type Dependencies struct {
	// Dependents has the functions that depend on a function directly, sorted by name. It has no cycles.
	Dependents map[function.Ref][]*Entry
	// Ignored are the dependencies that close a cycle, or whose function does not exist.
	Ignored map[function.DependencyEdge]function.InvalidSetting
}

// Dependencies is empty until the Fleet is synced. It is computed again only after a function was added or
// deleted, or has changed its dependencies.
func (f *Fleet) Dependencies() Dependencies {
	if !f.IsSynced() {
		return Dependencies{}
	}
	f.dependenciesMu.Lock()
	defer f.dependenciesMu.Unlock()
	if f.dependenciesStale.Swap(false) {
		f.dependencies = f.findDependencies()
	}
	return f.dependencies
}

func (f *Fleet) findDependencies() Dependencies {
	specs := make(map[function.Ref]*function.Spec, f.Len())
	var dependents []*Entry
	for e := range f.All() {
		fn := e.Function()
		specs[fn.Ref] = &fn.Spec
		if len(fn.Spec.DependsOn) > 0 {
			dependents = append(dependents, e)
		}
	}
	slices.SortFunc(dependents, func(a, b *Entry) int { return strings.Compare(a.Function().Name, b.Function().Name) })
	d := Dependencies{Dependents: map[function.Ref][]*Entry{}, Ignored: function.CheckDependencies(specs)}
	for _, e := range dependents {
		from := e.Function().Ref
		for _, to := range specs[from].DependsOn {
			if _, ignored := d.Ignored[function.DependencyEdge{From: from, To: to}]; !ignored {
				d.Dependents[to] = append(d.Dependents[to], e)
			}
		}
	}
	return d
}

// sameDependencies reports whether fn can replace old, which may be nil, without a change of Dependencies.
func sameDependencies(old, fn *function.Function) bool {
	return old != nil && old.Spec.DependsOnKey == fn.Spec.DependsOnKey && slices.Equal(old.Spec.DependsOn, fn.Spec.DependsOn)
}
