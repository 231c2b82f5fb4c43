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

func TestGroupShare(t *testing.T) {
	for _, c := range []struct {
		group, share string
		want         float64
	}{
		{"gpu", "40%", 0.4}, {"gpu", "40 %", 0.4}, {"gpu", "0.4", 0.4}, {"gpu", "100%", 1},
		{"gpu", "40", 0}, {"gpu", "0%", 0}, {"gpu", "101%", 0}, {"gpu", "NaN", 0}, {"gpu", "8Gi", 0}, {"", "40%", 0},
	} {
		annotations := map[string]string{"weir/function": "true", "weir/group": c.group, "weir/group-share": c.share}
		spec, _, invalid := Parse(SpecSources{Kind: KindProcess, Annotations: annotations})
		if spec.GroupShare != c.want || (len(invalid) == 0) != (c.want > 0) {
			t.Errorf("%+v: got %v and %v", c, spec.GroupShare, invalid)
		}
	}
}
