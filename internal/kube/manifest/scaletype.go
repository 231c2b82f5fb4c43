package manifest

import (
	"github.com/openfaas/faas-provider/types"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"

	"github.com/weir-run/weir/internal/base/function"
)

// ApplyLocalScaleType gives a function the type that it has under weir up, where FunctionLabel would
// otherwise select rps. A target of OpenFaaS without a type means requests per second, and keeps that meaning.
func ApplyLocalScaleType(config *apps.DeploymentApplyConfiguration, d *types.FunctionDeployment) {
	src := function.SpecSources{Labels: deref(d.Labels), Annotations: deref(d.Annotations)}
	if src.EffectiveKey("weir/type") != "" || src.EffectiveKey("weir/target") == "com.openfaas.scale.target" || src.EffectiveKey("weir/function") == FunctionLabel {
		return
	}
	// Unlike weir/type, this label overrides no type that a patch or faas-cli puts on the Deployment.
	config.Labels["com.openfaas.scale.type"] = string(function.ScaleTypeCapacity)
}
