package kube

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
)

// maxRemovedKeys limits the memory for a function whose keys are rotated often.
const maxRemovedKeys = 256

// keyHistory has the hashes of a function's keys that this instance has seen.
type keyHistory struct{ callers, owners hashHistory }

// hashHistory has those of one annotation.
type hashHistory struct {
	// intended are those of the last value without a mistake, so that correcting one restores no key.
	intended []string
	removed  []string // the oldest first
}

// hashList is one value of an annotation.
type hashList struct {
	valid      []string
	hasMistake bool
}

// record reports whether a change makes a removed key valid again.
func (h *hashHistory) record(before, after hashList) (restored bool) {
	if !before.hasMistake {
		h.intended = before.valid
	}
	isValid := func(hash string) bool { return slices.Contains(after.valid, hash) }
	restored = slices.ContainsFunc(h.removed, isValid)
	if !after.hasMistake {
		h.removed = append(h.removed, h.intended...)
	}
	h.removed = slices.DeleteFunc(h.removed, isValid)
	h.removed = h.removed[max(0, len(h.removed)-maxRemovedKeys):]
	return restored
}

// recordChange returns the warning for a change of weir/keys, or the zero value.
func (h *keyHistory) recordChange(before, after function.Access) warning {
	restored := h.callers.record(hashList{before.Hashes, before.HasMistake}, hashList{after.Hashes, after.HasMistake})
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

// recordOwnerChange is recordChange for weir/owner-keys.
func (h *keyHistory) recordOwnerChange(before, after function.Access) warning {
	restored := h.owners.record(hashList{before.OwnerHashes, before.HasOwnerMistake}, hashList{after.OwnerHashes, after.HasOwnerMistake})
	const advice = " If you did not intend that, as after a rollback, set the annotation weir/owner-keys again."
	switch {
	case len(before.OwnerHashes) > 0 && len(after.OwnerHashes) == 0 && !after.HasOwnerMistake:
		return warning{"KeysRemoved", "The function has lost its owners' keys, and can now be managed only with weir's password." + advice}
	case restored:
		return warning{"KeyRestored", "An owner's key that was removed from the function is valid again." + advice}
	}
	return warning{}
}

// reportKeyChange warns if w loses its keys, or gets back an earlier one. latest is the next state of w.
func (c *objectCache) reportKeyChange(w, latest *workload) {
	before, after := w.config.spec.Access, latest.config.spec.Access
	for _, n := range []warning{w.keys.recordChange(before, after), w.keys.recordOwnerChange(before, after)} {
		if n != (warning{}) && c.synced(w.ref.Namespace) {
			c.log.Warn(n.message, "kind", w.kind, "function", w.ref.String(), "reason", n.reason)
			c.sendEvent(w.objectRef(), n.event())
		}
	}
}
