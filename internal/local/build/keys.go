package build

import (
	"maps"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

// Labels and annotations apply to the running build at once, with one exception. The removal of weir/keys waits until
// the function's present sources are built, because the old code may not be meant for the public.

// keysOf returns weir/keys among labels or annotations, including misspelled names.
func keysOf(settings map[string]string) map[string]string {
	keys := map[string]string{}
	for name, text := range settings {
		if function.KeysAnnotationFor(name, text) == function.KeysAnnotation {
			keys[name] = text
		}
	}
	return keys
}

func hasKeys(e *stack.Function) bool {
	return len(keysOf(e.Labels)) > 0 || len(keysOf(e.Annotations)) > 0
}

// withKeysOf returns a copy of labels or annotations that also has the keys of older ones.
func withKeysOf(older, settings map[string]string) map[string]string {
	merged := keysOf(older)
	maps.Copy(merged, settings)
	return merged
}
