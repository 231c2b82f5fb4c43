package function

import "testing"

func TestGroupIsInvalidWhereItHasNoEffect(t *testing.T) {
	for kind, want := range map[string]string{KindProcess: "gpu", KindDeployment: "", KindURL: ""} {
		spec, _, invalid := Parse(SpecSources{Kind: kind, Labels: map[string]string{"weir/function": "true", "weir/group": "gpu"}})
		if spec.Group != want || (len(invalid) == 0) != (want != "") {
			t.Errorf("%s: got %q and %v", kind, spec.Group, invalid)
		}
	}
}
