package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWhichVolumesHaveOneWriter(t *testing.T) {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}
	mounted := corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}
	for name, row := range map[string]struct {
		source          corev1.VolumeSource
		container, init corev1.Container
		want            bool
	}{
		"claim":           {source: claim, container: mounted, want: true},
		"hostPath":        {source: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{}}, container: mounted, want: true},
		"time zone":       {source: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/etc/localtime"}}, container: mounted},
		"nfs":             {source: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{}}, container: mounted, want: true},
		"csi":             {source: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{}}, container: mounted, want: true},
		"unknown type":    {container: mounted, want: true},
		"block device":    {source: claim, container: corev1.Container{VolumeDevices: []corev1.VolumeDevice{{Name: "v"}}}, want: true},
		"init container":  {source: claim, init: mounted, want: true},
		"read-only mount": {source: claim, container: corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: true}}}},
		"read-only csi":   {source: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{ReadOnly: new(true)}}, container: mounted},
		"emptyDir":        {source: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, container: mounted},
		"ephemeral":       {source: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}, container: mounted},
		"configMap":       {source: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}, container: mounted},
	} {
		pod := corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: row.source}},
			Containers: []corev1.Container{row.container}, InitContainers: []corev1.Container{row.init},
		}
		if got := WritesSharedVolume(&pod); got != row.want {
			t.Errorf("%s: %v, want %v", name, got, row.want)
		}
	}
}
