package kube

import (
	"encoding/json"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/inject"
)

// podDataBlocker returns why scaling to zero would delete data with the pods. claims are the claim templates of a StatefulSet.
func podDataBlocker(template *corev1.PodTemplateSpec, claims []corev1.PersistentVolumeClaim) function.ScaleToZeroBlocker {
	// A Deployment has its template at the same place. Encoding cannot fail for this type.
	object, _ := json.Marshal(appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{
		Template:             corev1.PodTemplateSpec{Spec: template.Spec},
		VolumeClaimTemplates: claims,
	}})
	why := inject.WhyDataIsLost(object)
	if why == "" {
		return function.ScaleToZeroBlocker{}
	}
	return function.ScaleToZeroBlocker{
		Cause:  "it would lose its data with its pods: " + why,
		Remedy: "move the data to a PersistentVolumeClaim, or, if it may be deleted, set the annotation weir/discard-data to true",
	}
}
