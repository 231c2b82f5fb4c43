package program

// Version is a definition, with what its replicas have shown about its port.
type Version struct {
	*Definition
	// Port is shared by the versions that start the same process. It changes while they run, under the lock of their owner.
	Port *ServerPort
}

// NewVersion returns a version that no replica has run yet.
func NewVersion(d *Definition) *Version { return &Version{Definition: d, Port: new(d.ConfiguredPort)} }

// SameProcess reports whether two versions start the same process.
func (v *Version) SameProcess(other *Version) bool { return v.Definition.SameProcess(other.Definition) }

// HasOneReplicaAtMost reports whether an old replica must stop before a new one starts.
func (v *Version) HasOneReplicaAtMost() bool {
	return v.OneCopy || v.Spec.Max == 1 || v.Port.AllowsOnlyOneReplica()
}

// WithLabelsOf returns a version that runs one replica of the process of v. The other labels are those of latest,
// so that a key that the owner has removed does not work again.
func (v *Version) WithLabelsOf(latest *Version) *Version {
	merged := *v.Definition
	merged.Source = latest.Source
	merged.InvalidSettings = latest.InvalidSettings
	merged.Needs = latest.Needs
	merged.Spec = latest.Spec
	merged.Spec.Group = v.Spec.Group // the group is part of the process
	merged.Spec.GroupShare = v.Spec.GroupShare
	merged.Spec.Max = 1
	merged.OneCopy = latest.OneCopy
	merged.setInfo(latest.Source)
	return &Version{Definition: &merged, Port: v.Port}
}
