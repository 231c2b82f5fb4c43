package manifest

import (
	"testing"

	"github.com/openfaas/faas-provider/types"

	"github.com/weir-run/weir/internal/base/function"
)

func TestLocalScaleType(t *testing.T) {
	if got := specOf(deploymentWith(t, nil, nil)).Type; got != function.ScaleTypeRPS {
		t.Errorf("faas-cli deploy gives the type %s", got)
	}
	for want, cases := range map[function.ScaleType][]metadata{
		function.ScaleTypeCapacity: {nil, {"weir/target": "5"}, {"com.openfaas.scale.max": "5"}, {"weir/target": "5", "com.openfaas.scale.target": "9"}},
		function.ScaleTypeRPS:      {{"com.openfaas.scale.target": "5"}, {"weir/type": "rps"}, {"com.openfaas.scale.type": "rps"}, {FunctionLabel: "f"}},
	} {
		for _, given := range cases {
			for _, d := range []*types.FunctionDeployment{{Labels: &given}, {Annotations: &given}} {
				config := deploymentWith(t, deref(d.Labels), deref(d.Annotations))
				ApplyLocalScaleType(config, d)
				if got := specOf(config).Type; got != want {
					t.Errorf("%v: type %s, expected %s", given, got, want)
				}
			}
		}
	}
}
