package api

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// unknownFunctionText says why a request finds no function. A function may be private, so only a caller who has one of its
// keys, or could see any function, learns of a failed build.
func (a *API) unknownFunctionText(r *request, ref function.Ref) string {
	text := function.ErrNotFound.Error() + ": " + ref.String()
	if r.scope.page != allFunctions {
		return text + ". If it exists, pages of this origin may not see it: " + enableCORSAdvice
	}
	if a.showsFailedBuild(r, ref) {
		return "the function " + ref.Name + " does not build: weir status " + ref.Name + " shows why"
	}
	return text
}

func (a *API) showsFailedBuild(r *request, ref function.Ref) bool {
	unbuilt := a.stackStatus().Unbuilt
	i := slices.IndexFunc(unbuilt, func(f *function.Function) bool { return f.Ref == ref })
	if i < 0 {
		return false
	}
	caller := a.callerOf(r.Request)
	seesAll := !r.scope.IsOwner() && !caller.IsStranger()
	return seesAll || unbuilt[i].Spec.Access.Knows(caller)
}
