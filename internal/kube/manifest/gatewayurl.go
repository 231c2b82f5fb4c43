package manifest

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	core "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/weir-run/weir/internal/base/contract"
)

// GatewayVariable returns the variable that tells a handler the URL of weir, or nil for an empty URL.
func GatewayVariable(url string) *core.EnvVarApplyConfiguration {
	if url == "" {
		return nil
	}
	return core.EnvVar().WithName(contract.EnvGatewayURL).WithValue(url)
}

// UpdatedGatewayVariable is GatewayVariable for a container that exists, and keeps a value that others have set.
// owned has the fields that weir has set.
func UpdatedGatewayVariable(url string, owned *apps.DeploymentApplyConfiguration, live *corev1.Container) *core.EnvVarApplyConfiguration {
	exists := slices.ContainsFunc(live.Env, func(e corev1.EnvVar) bool { return e.Name == contract.EnvGatewayURL })
	hasValue := slices.ContainsFunc(live.Env, func(e corev1.EnvVar) bool {
		return e.Name == contract.EnvGatewayURL && (e.Value != "" || e.ValueFrom != nil)
	})
	switch {
	case hasValue && envToMap(containerOf(owned, live.Name).Env)[contract.EnvGatewayURL] == "":
		return core.EnvVar().WithName(contract.EnvGatewayURL) // without its name, the entry would be removed
	case !exists && len(live.EnvFrom) > 0:
		return nil // it would hide a value in the ConfigMap or Secret
	}
	return GatewayVariable(url)
}

// AddDefaultVariable gives a container a variable, unless it has one of this name. variable may be nil.
func AddDefaultVariable(config *apps.DeploymentApplyConfiguration, containerName string, variable *core.EnvVarApplyConfiguration) {
	if variable == nil {
		return
	}
	c := containerOf(config, containerName)
	if _, set := envToMap(c.Env)[*variable.Name]; !set {
		c.WithEnv(variable)
	}
}
