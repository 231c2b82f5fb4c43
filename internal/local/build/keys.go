package build

import (
	"maps"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

// Labels and annotations apply to the running build at once, except for those that could open it, because the old code may not
// be meant for the public. The removal of weir/keys and a change of private paths wait until the present sources are built.

// restrictions are the kinds of settings that close a function. Only the keys can change without opening it to more callers.
var restrictions = []struct {
	matches   func(name, text string) bool
	mayChange bool
}{
	{func(name, text string) bool { return function.KeysAnnotationFor(name, text) == function.KeysAnnotation }, true},
	{func(name, _ string) bool { return function.IsVisibilityKey(name) }, false},
}

func hasSetting(e *stack.Function, matches func(name, text string) bool) bool {
	return len(filter(e.Labels, matches)) > 0 || len(filter(e.Annotations, matches)) > 0
}

func filter(settings map[string]string, matches func(name, text string) bool) map[string]string {
	found := map[string]string{}
	maps.Copy(found, settings)
	maps.DeleteFunc(found, func(name, text string) bool { return !matches(name, text) })
	return found
}

// keepRestrictions returns a copy of next that has the restrictions of served, where its own must wait.
func keepRestrictions(served, next *stack.Function) *stack.Function {
	e := next.Clone()
	for _, r := range restrictions {
		if !hasSetting(served, r.matches) || (r.mayChange && hasSetting(next, r.matches)) {
			continue
		}
		isOther := func(name, text string) bool { return !r.matches(name, text) }
		e.Labels = filter(e.Labels, isOther)
		e.Annotations = filter(e.Annotations, isOther)
		maps.Copy(e.Labels, filter(served.Labels, r.matches))
		maps.Copy(e.Annotations, filter(served.Annotations, r.matches))
	}
	return e
}
