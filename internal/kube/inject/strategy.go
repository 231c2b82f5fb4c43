package inject

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// A rolling update starts the new pod beside the old one, and two servers can corrupt the files that they share. Adding,
// changing and removing the sidecar are all updates, so each gives a single writer the strategy Recreate, and none takes it back.

const recreateStrategy = "Recreate"

// recreatePatch changes the strategy of a Deployment in a cluster, and replaces no pod. A server-side apply cannot do that,
// because it keeps the rollingUpdate that the API server has filled in, even if the manifest sets it to null.
const recreatePatch = `{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}`

func (w *workload) usesRecreateStrategy() bool {
	return w.node.get("spec", "strategy", "type").String() == recreateStrategy
}

// writesPersistentData is writesSharedVolume without the doubtful volumes, because Recreate makes each update an outage.
func (w *workload) writesPersistentData(c *node) bool {
	mounts := writableMounts(c)
	return slices.ContainsFunc(w.podSpec().get("volumes").list(), func(v *node) bool {
		source := volumeSourceOf(v)
		isMounted := len(filterByName(mounts, v.get("name").String())) > 0
		return isMounted && source.Lifetime() == kubespec.PersistentLifetime && !source.ReadOnly && !w.isReadOnlyClaim(v)
	})
}

// isReadOnlyClaim reports whether the input has the claim of a volume, with ReadOnlyMany as its only access mode.
func (w *workload) isReadOnlyClaim(volume *node) bool {
	claims := w.relatedObjects("PersistentVolumeClaim", volume.get("persistentVolumeClaim", "claimName").String())
	return slices.ContainsFunc(claims, func(claim *node) bool {
		modes := claim.get("spec", "accessModes").list()
		return len(modes) == 1 && modes[0].String() == "ReadOnlyMany"
	})
}

// withSafeStrategy returns result, which is a new value of the workload, with the strategy that it needs. settings are
// those with which weir scales it. A workload that may have several pods shares its volume anyway, and keeps rolling.
func (w *workload) withSafeStrategy(result *node, settings function.SpecSources) *node {
	if w.kind != function.KindDeployment || w.usesRecreateStrategy() || !slices.ContainsFunc(w.allContainers(), w.writesPersistentData) {
		return result
	}
	if _, most := w.ownReplicas(); most > 1 || specOf(settings).Max > 1 {
		return result
	}
	w.recreated = append(w.recreated, w.name)
	strategy := result.get("spec", "strategy")
	if strategy != nil && len(strategy.inherited) > 0 {
		strategy = mapOf() // the fields of a merge key cannot be deleted one by one
	}
	strategy = strategy.withValueAt(plainStringNode(recreateStrategy), "type").withValueAt(nil, "rollingUpdate")
	return result.withValueAt(strategy, "spec", "strategy")
}
