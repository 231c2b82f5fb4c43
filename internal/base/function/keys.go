package function

import "slices"

// IsSetting reports whether a key, of any system, is that of a setting. Those that mark a function are not.
func IsSetting(key string) bool {
	return slices.Contains(knownKeys(), key) && !slices.Contains(functionMarkerKeys[:], key)
}

// EffectiveKey returns the key, of any system, that gives the workload a value for one of weir's keys, such as
// weir/min. It returns "" if there is none.
func (s SpecSources) EffectiveKey(weirKey string) (sourceKey string) {
	keys := perLabelSystem{weirKey}
	if weirKey == functionMarkerKeys[systemWeir] {
		keys = functionMarkerKeys
	}
	for i := range settings {
		if settings[i].keys[systemWeir] == weirKey {
			keys = settings[i].keys
		}
	}
	p := parser{src: &s}
	for by := range numLabelSystems {
		if v, found := p.findValue(keys[by], by); found {
			return v.key
		}
	}
	return ""
}
