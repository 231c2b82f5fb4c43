package function

import (
	"slices"
	"testing"
)

func TestOtherToolsAnnotationIsNoMistakeInOwnerKeys(t *testing.T) {
	for _, c := range []struct {
		name, text string
		isMistake  bool
	}{
		{name: "web/owner-keys", text: "alice,bob"},
		{name: "tier/owner-keys", text: "gold"},
		{name: "weir/owner-key", text: "alice", isMistake: true},
		{name: "Weir/Owner_Keys", text: "", isMistake: true},
		{name: "wier/owner-keys", text: "alice", isMistake: true},
		{name: "wir/owner-keys", text: HashKey("owner"), isMistake: true},
	} {
		spec, _, invalid := Parse(SpecSources{Annotations: map[string]string{"weir/function": "true", c.name: c.text}})
		stopsGenerate := slices.ContainsFunc(invalid, InvalidSetting.IsAboutKeys)
		if spec.Access.HasOwnerMistake != c.isMistake || stopsGenerate != c.isMistake || spec.Access.NeedsKey {
			t.Errorf("%s: access %+v, invalid %v", c.name, spec.Access, invalid)
		}
	}
}
