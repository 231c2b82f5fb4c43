package api

import (
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// maxStackErrorBytes limits the mistakes of a stack file in the status. weir's log has all.
const maxStackErrorBytes = 1 << 10

// StackHealth has the parts of a local weir's stack file that are not in use. No function's status can show them.
type StackHealth struct {
	// Rejected says in some lines why the latest file is not in use, or is "".
	Rejected string            `json:"rejected,omitempty"`
	Unbuilt  []UnbuiltFunction `json:"unbuilt,omitempty"`
}

// UnbuiltFunction is in the stack file, but does not exist, because its first build has failed.
type UnbuiltFunction struct {
	// Name is NAME.NAMESPACE.
	Name    string `json:"name"`
	Summary string `json:"summary"`
	Health  Health `json:"health"`
}

// IsZero reports whether the whole file is in use.
func (h StackHealth) IsZero() bool { return h.Rejected == "" && len(h.Unbuilt) == 0 }

// StackHealth tells an owner only that the file was rejected, because the mistakes may quote anybody's settings.
func (a *API) StackHealth(scope Scope) (h StackHealth) {
	status := a.stackStatus()
	if status.Rejected != "" {
		h.Rejected = "The stack file was rejected, so weir applies no change until it is corrected."
		if !scope.IsOwner() {
			h.Rejected += "\n" + mask.Excerpt(status.Rejected, maxStackErrorBytes)
		}
	}
	for _, fn := range status.Unbuilt {
		if scope.IsOwner() && !fn.Spec.Access.IsOwner(scope.owner) {
			continue
		}
		const summary = "it does not build, so its requests get 404; weir builds it again when you save a file"
		h.Unbuilt = append(h.Unbuilt, UnbuiltFunction{Name: fn.Ref.String(), Summary: summary, Health: a.Health(fn, fleet.Symptoms{}, true)})
	}
	return h
}

// stackStatus is zero in a cluster.
func (a *API) stackStatus() function.StackStatus {
	if reader, isLocal := a.cfg.Logs.(LocalReader); isLocal {
		return reader.StackStatus()
	}
	return function.StackStatus{}
}
