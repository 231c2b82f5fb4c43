package fleettest

import "github.com/weir-run/weir/internal/base/function"

// DefaultSpec returns the Spec of a function without settings.
func DefaultSpec() function.Spec {
	spec, _, _ := function.Parse(function.SpecSources{Annotations: map[string]string{"weir/function": "true"}})
	return spec
}
