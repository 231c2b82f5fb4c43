package compat

import (
	"slices"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

const labelPattern = `^(weir/[a-z][a-z-]*|com\.openfaas\.[a-zA-Z._-]+|SlimFaas/\w+|faas_function)$`

// TestLabels lists the labels and annotations that weir reads or writes.
func TestLabels(t *testing.T) {
	t.Parallel()
	l, today := newLoader(t), surface{}
	for key := range l.constants(labelPattern, "internal/base/function") {
		if _, isFunction, _ := function.Parse(function.SpecSources{Labels: map[string]string{key: "true"}}); isFunction {
			today.add("%s marks a function", key)
		} else if function.IsSetting(key) || isSetting(key) {
			today.add("%s is a setting", key)
		}
	}
	for key := range l.constants(labelPattern, "internal/kube/manifest") {
		today.add("%s is used by deployments", key)
	}
	for key := range l.constants(labelPattern, "internal/command/api") {
		today.add("%s is used by the gateway", key)
	}
	check(t, "testdata/labels.txt", today)
}

// isSetting reports whether weir checks the value of a key. Unknown keys are either never
// reported, or also without a value.
func isSetting(key string) bool {
	reported := func(value string) bool {
		_, _, invalid := function.Parse(function.SpecSources{
			Labels: map[string]string{"faas_function": "f"}, Annotations: map[string]string{key: value},
		})
		return slices.ContainsFunc(invalid, func(s function.InvalidSetting) bool { return s.Key == key })
	}
	return !reported("") && slices.ContainsFunc([]string{"?! ?", "private", "page.html"}, reported)
}
