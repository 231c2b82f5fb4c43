package api

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// unknownFunctionText says why a request finds no function. Only a caller who could see any function learns of a failed
// build, because the function may be private.
func (a *API) unknownFunctionText(r *request, ref function.Ref) string {
	text := function.ErrNotFound.Error() + ": " + ref.String()
	if r.scope.page != allFunctions {
		return text + ". If it exists, pages of this origin may not see it: " + enableCORSAdvice
	}
	if a.isUnbuilt(ref) && !r.scope.IsOwner() && !a.callerOf(r.Request).IsStranger() {
		return "the function " + ref.Name + " does not build: weir status " + ref.Name + " shows why"
	}
	return text
}

func (a *API) isUnbuilt(ref function.Ref) bool {
	reader, isLocal := a.cfg.Logs.(LocalReader)
	return isLocal && slices.ContainsFunc(reader.StackStatus().Unbuilt, func(f *function.Function) bool { return f.Ref == ref })
}
