package function

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// DependencyEdge is the dependency of one function on another.
type DependencyEdge struct{ From, To Ref }

// CheckDependencies returns the dependencies that must be ignored, each with the reason: those
// that complete a cycle, and those on functions that do not exist. functions must contain all
// functions. The result is the same on every instance of weir.
func CheckDependencies(functions map[Ref]*Spec) (ignore map[DependencyEdge]InvalidSetting) {
	var dependent []Ref
	for ref, s := range functions {
		if len(s.DependsOn) > 0 {
			dependent = append(dependent, ref)
		}
	}
	slices.SortFunc(dependent, compareRefs)
	s := &dependencySearch{functions: functions, ignore: map[DependencyEdge]InvalidSetting{}, done: map[Ref]bool{}, position: map[Ref]int{}}
	for _, ref := range dependent {
		if !s.done[ref] {
			s.visit(ref)
		}
	}
	return s.ignore
}

// dependencySearch is a depth-first search.
type dependencySearch struct {
	functions map[Ref]*Spec
	ignore    map[DependencyEdge]InvalidSetting
	done      map[Ref]bool
	path      []Ref       // from the start to the present function
	position  map[Ref]int // in path
}

func (s *dependencySearch) visit(ref Ref) {
	s.position[ref] = len(s.path)
	s.path = append(s.path, ref)
	for _, to := range s.functions[ref].DependsOn {
		first, cycle := s.position[to]
		switch {
		case cycle:
			s.ignoreEdge(DependencyEdge{ref, to}, "no cycle: "+cycleText(s.path[first:], to)+"; this dependency is ignored")
		case s.done[to]:
		case s.functions[to] == nil:
			s.ignoreEdge(DependencyEdge{ref, to}, "an existing function; this dependency is ignored")
		default:
			s.visit(to)
		}
	}
	s.path = s.path[:len(s.path)-1]
	delete(s.position, ref)
	s.done[ref] = true
}

func (s *dependencySearch) ignoreEdge(e DependencyEdge, expected string) {
	s.ignore[e] = InvalidSetting{
		Object: fmt.Sprintf("function %s/%s", e.From.Namespace, e.From.Name),
		Key:    cmp.Or(s.functions[e.From].DependsOnKey, weirPrefix+"depends-on"), Value: e.To.String(), Expected: expected,
	}
}

// maxNamedInCycle limits how many functions of a cycle are named.
const maxNamedInCycle = 8

func cycleText(cycle []Ref, to Ref) string {
	var names []string
	for i, ref := range cycle {
		if i == maxNamedInCycle {
			names = append(names, "…")
			break
		}
		names = append(names, ref.String())
	}
	return strings.Join(append(names, to.String()), " → ")
}

func compareRefs(a, b Ref) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}
