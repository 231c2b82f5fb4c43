package kube

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// maxRemovedKeys limits the memory for a function whose keys are rotated often.
const maxRemovedKeys = 256

// keyHistory has the hashes of a function's keys that this instance has seen.
type keyHistory struct {
	// intended are those of the last weir/keys without a mistake, so that correcting one restores no key.
	intended []string
	removed  []string // the oldest first
}

// recordChange returns the warning for a change of access, or the zero value.
func (h *keyHistory) recordChange(before, after function.Access) warning {
	if !before.HasMistake {
		h.intended = before.Hashes
	}
	isValid := func(hash string) bool { return slices.Contains(after.Hashes, hash) }
	restored := slices.ContainsFunc(h.removed, isValid)
	if !after.HasMistake {
		h.removed = append(h.removed, h.intended...)
	}
	h.removed = slices.DeleteFunc(h.removed, isValid)
	h.removed = h.removed[max(0, len(h.removed)-maxRemovedKeys):]

	const advice = " If you did not intend that, as after a rollback, set the annotation weir/keys again."
	switch {
	case before.NeedsKey && !after.NeedsKey:
		return warning{"KeysRemoved", "The function has lost its keys, and is now public." + advice}
	case len(before.Hashes) > 0 && len(after.Hashes) == 0 && !after.HasMistake: // a mistake has its own warning
		return warning{"KeysRemoved", "The function has lost its keys, and now admits only weir's password." + advice +
			" To admit everybody, remove weir/keys both as an annotation and as a label."}
	case restored:
		return warning{"KeyRestored", "A key that was removed from the function is valid again." + advice}
	}
	return warning{}
}

// reportKeyChange warns if w loses its keys, or gets back an earlier one. latest is the next state of w.
func (c *objectCache) reportKeyChange(w, latest *workload) {
	n := w.keys.recordChange(w.config.spec.Access, latest.config.spec.Access)
	if n != (warning{}) && c.synced(w.ref.Namespace) {
		c.log.Warn(n.message, "kind", w.kind, "function", w.ref.String(), "reason", n.reason)
		c.sendEvent(w.objectRef(), n.event())
	}
}
