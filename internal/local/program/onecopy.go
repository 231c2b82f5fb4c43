package program

import (
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// A user's own server was written for one copy. Its copies would share one directory, where they overwrite each other's
// files, but not their memory, which has the sessions. So neither load nor a reload adds a copy, unless the owner has
// asked for replicas. Scale still adds them, because a user has asked for those too.

// needsOneCopy reports whether that rule applies. Templates are made for replicas, and a process per request has copies anyway.
func (d *Definition) needsOneCopy() bool {
	return d.Server && !d.Source.UsesTemplate() && !d.asksForReplicas()
}

// asksForReplicas reports whether a label sets a maximum, or a minimum of more than one.
func (d *Definition) asksForReplicas() bool {
	if max(d.Spec.Min, d.Spec.AtStart, d.Spec.WorkingHours.HighestMin()) > 1 {
		return true
	}
	key := function.SpecSources{Annotations: d.Source.Annotations, Labels: d.Source.Labels}.EffectiveKey("weir/max")
	isInvalid := slices.ContainsFunc(d.InvalidSettings, func(s function.InvalidSetting) bool { return s.Key == key })
	return key != "" && !isInvalid
}

// OneCopyAdvice is function.Function.MaxAdvice.
func OneCopyAdvice() string {
	return "To allow copies of the server, set " + contract.SettingName("weir/max") + ". They share its directory but not its memory, " +
		"so they must not write the same files or keep sessions, and each must listen on $PORT."
}
