package pods

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/kube/kubespec"
)

// WritesSharedVolume reports whether a container can write to a volume that outlives its pod. The claim
// templates of a StatefulSet are not among these volumes: Kubernetes never runs two pods with the same name.
func WritesSharedVolume(pod *corev1.PodSpec) bool {
	return slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return isWritable(pod, v.Name) && volumeSourceOf(&v.VolumeSource).MayHaveConcurrentWriters()
	})
}

// WritesLastingVolume is WritesSharedVolume, but also counts the claim templates of a StatefulSet.
func WritesLastingVolume(pod *corev1.PodSpec, claims []corev1.PersistentVolumeClaim) bool {
	return WritesSharedVolume(pod) || slices.ContainsFunc(claims, func(c corev1.PersistentVolumeClaim) bool { return isWritable(pod, c.Name) })
}

func isWritable(pod *corev1.PodSpec, volume string) bool {
	return slices.ContainsFunc(slices.Concat(pod.InitContainers, pod.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly }) ||
			slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == volume })
	})
}

// volumeSourceOf reads a source in the form that it has in a manifest, so that it needs no list of the kinds.
func volumeSourceOf(v *corev1.VolumeSource) kubespec.Volume {
	var byKind map[string]kubespec.Volume
	encoded, _ := json.Marshal(v) // neither can fail for this type
	_ = json.Unmarshal(encoded, &byKind)
	for kind, source := range byKind {
		source.Kind = kind
		return source
	}
	return kubespec.Volume{} // a kind that is newer than weir
}
