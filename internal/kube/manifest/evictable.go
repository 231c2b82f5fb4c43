package manifest

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
)

// evictableVolumesKey is the annotation of a pod that lists the volumes whose data may be lost, separated by commas. By default,
// the cluster autoscaler removes no node on which a pod has any other emptyDir on disk.
const evictableVolumesKey = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"

// markTmpEvictable keeps weir's /tmp from holding a node. It adds to the list of the request.
func markTmpEvictable(config *apps.DeploymentApplyConfiguration) {
	template := config.Spec.Template
	list := template.Annotations[evictableVolumesKey]
	if !slices.Contains(strings.Split(list, ","), tmpVolume) {
		template.WithAnnotations(map[string]string{evictableVolumesKey: strings.TrimPrefix(list+","+tmpVolume, ",")})
	}
}

// KeepEvictableVolumes follows UpdateDeployment. If the request has no list, it keeps that of the present pod template, which
// may name volumes that a user has added. lastRequest has the annotations of the present Deployment.
func KeepEvictableVolumes(config *apps.DeploymentApplyConfiguration, lastRequest map[string]string, present *corev1.PodTemplateSpec) {
	template := config.Spec.Template
	wasRequested := lastRequest[evictableVolumesKey] != ""
	if template.Annotations[evictableVolumesKey] == tmpVolume && !wasRequested {
		template.Annotations[evictableVolumesKey] = present.Annotations[evictableVolumesKey]
		markTmpEvictable(config)
	}
}
