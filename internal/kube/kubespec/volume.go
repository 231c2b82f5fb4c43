package kubespec

import (
	"path"
	"regexp"
)

// This file defines which volumes of a pod keep data. weir inject and the Kubernetes provider both use it,
// so that they agree on which workloads have one writer.

var (
	// systemPathPattern matches what pods mount of their node for other things than their data. The rest of /etc and
	// /usr/share has the directories of applications.
	systemPathPattern = regexp.MustCompile(`^/(dev|sys|proc|run|var/run|var/log|lib/modules|usr/share/(zoneinfo|ca-certificates|fonts)|` +
		`etc/(localtime|timezone|hosts|hostname|resolv\.conf|machine-id|os-release|passwd|group|ssl|pki|ca-certificates))(/|$)`)
	// diskPathPattern matches the disks among the system's paths.
	diskPathPattern = regexp.MustCompile(`^/(run/(media|mnt|desktop)/|dev/(disk/|mapper/|nvme|(s|v|xv)d[a-z]))`)

	fileShareDriverPattern  = regexp.MustCompile(`file|fuse|smb|nfs|efs|ceph|blob|s3`)
	credentialDriverPattern = regexp.MustCompile(`secret|cert|spiffe`)
)

// VolumeLifetime is how long a volume keeps what is written to it.
type VolumeLifetime int

const (
	// NoDataLifetime is for settings, credentials and the like.
	NoDataLifetime VolumeLifetime = iota
	// PodLifetime means that the data is deleted with the pod.
	PodLifetime
	// UnknownLifetime is for an inline CSI volume, unless its driver evidently mounts a file share or a bucket.
	UnknownLifetime
	// PersistentLifetime means that the next pod finds the data.
	PersistentLifetime
)

// Volume is the source of a volume. Its fields have the names of the Kubernetes API.
type Volume struct {
	// Kind is the name of the source's field in the volume, such as hostPath.
	Kind               string `json:"-"`
	Path, Type, Driver string
	ReadOnly           bool
}

// Lifetime is PersistentLifetime for every kind that is not known to be otherwise.
func (s Volume) Lifetime() VolumeLifetime {
	switch s.Kind {
	case "configMap", "secret", "downwardAPI", "projected", "image", "gitRepo":
		return NoDataLifetime
	case "emptyDir", "ephemeral":
		return PodLifetime
	case "hostPath":
		clean := path.Clean(s.Path)
		if s.Type == "Socket" || s.Type != "BlockDevice" && systemPathPattern.MatchString(clean) && !diskPathPattern.MatchString(clean) {
			return NoDataLifetime
		}
	case "csi":
		if credentialDriverPattern.MatchString(s.Driver) {
			return NoDataLifetime
		} else if !fileShareDriverPattern.MatchString(s.Driver) {
			return UnknownLifetime
		}
	}
	return PersistentLifetime
}

// MayHaveConcurrentWriters reports whether a pod and its replacement may write to the same data through a writable mount.
func (s Volume) MayHaveConcurrentWriters() bool {
	lifetime := s.Lifetime()
	return !s.ReadOnly && (lifetime == PersistentLifetime || lifetime == UnknownLifetime)
}
