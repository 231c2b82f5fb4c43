package function

// Key returns the key, of any system, that gives the workload a value for one of weir's keys, such as
// weir/min. It returns "" if there is none.
func (s Sources) Key(weirKey string) string {
	keys := perSystem{weirKey}
	if weirKey == functionKeys[weir] {
		keys = functionKeys
	}
	for i := range settings {
		if settings[i].keys[weir] == weirKey {
			keys = settings[i].keys
		}
	}
	p := parser{src: &s}
	for by := range numSystems {
		if v, found := p.find(keys[by], by); found {
			return v.key
		}
	}
	return ""
}
