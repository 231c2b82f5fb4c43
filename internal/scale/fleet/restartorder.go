package fleet

// ShouldDeferRestart reports whether others restart, and more than half of the started pods would with p. Pods that
// restart already have their turns in the order of the list, so that not all of them defer.
func (p *Pod) ShouldDeferRestart() bool {
	own := p.Status().Condition
	if own == ConditionUnreported {
		return false
	}
	started, ahead, passed := 0, 0, false
	for _, other := range p.entry.Pods() {
		if other.State() != PodStarted {
			continue
		}
		started++
		if other == p {
			passed = own == ConditionRestarting
		} else if !passed && other.Status().Condition == ConditionRestarting {
			ahead++
		}
	}
	return ahead > 0 && 2*(ahead+1) > started
}
