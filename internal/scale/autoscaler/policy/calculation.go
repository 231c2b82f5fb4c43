package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// Explain is the Decision in one line: the calculation if the load matters, and the sentence of the rule that has won.
func (d Decision) Explain() string {
	parts := []string{d.ruleText(), d.Remedy()}
	if d.followsFromLoad() {
		parts = []string{d.calculation(), d.ruleText(), d.Remedy(), d.parts.uncounted}
	}
	return strings.Join(slices.DeleteFunc(parts, func(text string) bool { return text == "" }), "; ")
}

func (d Decision) followsFromLoad() bool {
	return d.parts.known && d.why.form != formAlone && !d.wouldSleep() && d.Reason != ReasonExternallyScaled
}

// calculation has the numbers of the formula in docs/guides/scaling.md.
func (d Decision) calculation() string {
	var b strings.Builder
	averages := func(stable, panic float64) {
		fmt.Fprintf(&b, " (%gs average %.4g, %gs average %.4g)", StableWindow.Seconds(), stable, PanicWindow.Seconds(), panic)
	}
	fmt.Fprintf(&b, "%.4g %s", d.Load, loadUnit(d.Type))
	averages(d.Stable, d.Panic)
	fmt.Fprintf(&b, ", target %.4g per replica", d.Target)
	if d.extra != (extraLoad{}) {
		fmt.Fprintf(&b, ", plus %.4g replicas for running and waiting requests", d.extra.now)
		averages(d.extra.stable, d.extra.panic)
	}
	fmt.Fprintf(&b, ": %d wanted (min %d, max %d), %d started", d.Wanted, d.Min, d.Max, d.Started)
	if d.spares.unhealthy > 0 {
		fmt.Fprintf(&b, ", %d avoided", d.spares.unhealthy)
	}
	if d.spares.lost > 0 {
		fmt.Fprintf(&b, ", %d on a lost node", d.spares.lost)
	}
	if d.InPanicMode && d.Wanted > max(d.Min, d.stableReplicas()) { // every wake-up begins it, mostly without an effect
		b.WriteString(", panic mode")
	}
	if d.Backlog > 0 {
		fmt.Fprintf(&b, ", %d async calls ready to run", d.Backlog)
	}
	if d.Backlog > 0 && d.parts.asyncRate != "" {
		fmt.Fprintf(&b, " at up to %s (%s)", d.parts.asyncRate, contract.SettingName("weir/async-rate"))
	}
	return b.String()
}

// loadUnit is the unit of a load.
func loadUnit(t function.ScaleType) string {
	switch t {
	case function.ScaleTypeRPS:
		return "requests per second"
	case function.ScaleTypeCPU:
		return "milli-CPU"
	case function.ScaleTypeQueue:
		return "requests and async calls"
	}
	return "concurrent requests"
}
