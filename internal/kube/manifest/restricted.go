package manifest

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	core "k8s.io/client-go/applyconfigurations/core/v1"
)

// nonRootUser is the user of weir's templates. OpenFaaS has the same for its setNonRootUser, so
// its templates work with it.
const nonRootUser = 12000

// ApplyRestrictedPolicy adds what the Pod Security level restricted demands. That includes a user ID: with
// runAsNonRoot alone, the kubelet starts no image whose user is root or a name.
//
// current is the pod with the fields of all managers, or nil. Restrict keeps what is set there.
func ApplyRestrictedPolicy(config *apps.DeploymentApplyConfiguration, containerName string, current *corev1.PodSpec) {
	pod, c := podOf(config), containerOf(config, containerName)
	pod.SecurityContext = cmp.Or(pod.SecurityContext, core.PodSecurityContext())
	c.SecurityContext = cmp.Or(c.SecurityContext, core.SecurityContext())
	ofPod, ofContainer := deref(deref(current).SecurityContext), corev1.SecurityContext{}
	for _, other := range deref(current).Containers {
		if other.Name == containerName {
			ofContainer = deref(other.SecurityContext)
		}
	}
	if ofPod.RunAsNonRoot == nil {
		pod.SecurityContext.WithRunAsNonRoot(true)
	}
	if ofPod.RunAsUser == nil { // that of a container has precedence
		pod.SecurityContext.WithRunAsUser(nonRootUser)
	}
	if ofPod.SeccompProfile == nil {
		pod.SecurityContext.WithSeccompProfile(core.SeccompProfile().WithType(corev1.SeccompProfileTypeRuntimeDefault))
	}
	if ofContainer.AllowPrivilegeEscalation == nil {
		c.SecurityContext.WithAllowPrivilegeEscalation(false)
	}
	if drop := deref(ofContainer.Capabilities).Drop; !slices.Contains(drop, "ALL") {
		c.SecurityContext.Capabilities = cmp.Or(c.SecurityContext.Capabilities, core.Capabilities())
		c.SecurityContext.Capabilities.Drop = []corev1.Capability{"ALL"}
	}
}
