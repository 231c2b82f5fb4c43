package inject

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

// A preStop sleep lets an application serve the connections that still reach its stopping pod. But Kubernetes
// replaces an evicted or deleted pod at once, so a writer would go on beside its successor. A workload with one
// writer therefore gets no sleep: a refused connection costs less than lost data.

// preStopSleepSeconds is how long the application keeps serving after the sidecar has stopped being ready.
const preStopSleepSeconds = 5

// withPreStopHooks returns the containers with the hooks that they should have. repaired is true if it took one away.
func (w *workload) withPreStopHooks(old []*node) (containers []*node, repaired bool) {
	containers = slices.Clone(old)
	if !w.needsSingleWriter() {
		seconds := w.preStopSeconds()
		for i, c := range old {
			if !isSidecar(c) {
				containers[i] = w.addPreStopHook(c, seconds)
			}
		}
		return containers, false
	}
	for i, c := range old {
		containers[i] = w.removePreStopHook(c)
		if preStopSleepOf(containers[i].get("lifecycle", "preStop")) > 0 {
			w.warn("keeps the preStop hook of the container %.80q, whose sleep lets it write beside the pod that replaces it: "+
				"remove the sleep, unless two pods can share the data", c.get("name"))
		}
	}
	repaired = !slices.Equal(containers, old)
	if repaired {
		w.warn("has one writer, so the preStop sleep of an earlier weir inject is removed: it let an old pod write beside its replacement")
	}
	return containers, repaired
}

// withImmediateExitIfNeeded makes the sidecar exit at once if an init container writes, because Kubernetes stops that only after it.
func (w *workload) withImmediateExitIfNeeded(sidecar *node) *node {
	env := sidecar.get("env").list()
	if !slices.ContainsFunc(w.nativeSidecars(), w.writesSharedVolume) || len(filterByName(env, contract.ObserverDrainSetting)) > 0 {
		return sidecar
	}
	off := mapOf("name", plainStringNode(contract.ObserverDrainSetting), "value", quotedStringNode("false"))
	return sidecar.withValueAt(listOf(append(slices.Clone(env), off)...), "env")
}

// removePreStopHook returns a container without the hook that the record lists, and takes that out of the record.
// A hook that the user has changed stays.
func (w *workload) removePreStopHook(c *node) *node {
	name := c.get("name").String()
	if seconds, ours := w.record.PreStop[name]; ours && equal(c.get("lifecycle", "preStop"), preStopHook(seconds)) {
		lifecycle := c.get("lifecycle").withValueAt(w.originalValue(name+".preStop", nil), "preStop")
		c = c.withValueAt(w.originalValue(name+".lifecycle", lifecycle), "lifecycle")
	}
	delete(w.record.PreStop, name)
	delete(w.record.Replaced, name+".preStop")
	delete(w.record.Replaced, name+".lifecycle")
	return c
}

func preStopHook(seconds int) *node { return mapOf("sleep", mapOf("seconds", intNode(seconds))) }

// preStopSeconds returns how long the hooks sleep. The API server rejects a sleep that is longer than the grace
// period, and the application needs some of that.
func (w *workload) preStopSeconds() int {
	grace, set := w.podSpec().get("terminationGracePeriodSeconds").wholeNumber()
	if !set || grace >= 2*preStopSleepSeconds {
		return preStopSleepSeconds
	}
	w.warn("has a grace period of %d s, so requests may fail when a pod stops: "+
		"set terminationGracePeriodSeconds to at least %d before you inject", grace, 2*preStopSleepSeconds)
	if grace <= preStopSleepSeconds {
		return grace / 2
	}
	return preStopSleepSeconds
}

// addPreStopHook returns a container of the application with a preStop hook.
func (w *workload) addPreStopHook(c *node, seconds int) *node {
	name, existing := c.get("name").String(), c.get("lifecycle", "preStop")
	if len(existing.entries()) > 0 {
		if _, ours := w.record.PreStop[name]; !ours && preStopSleepOf(existing) < preStopSleepSeconds {
			w.warn("keeps the preStop hook of the container %.80q, which may let it stop while requests still arrive: "+
				"begin the hook with a sleep of %d seconds", name, preStopSleepSeconds)
		}
		return c
	}
	if seconds == 0 {
		return c
	}
	w.record.PreStop[name] = seconds
	w.recordOriginal(name+".lifecycle", c.get("lifecycle"))
	w.recordOriginal(name+".preStop", existing)
	return c.withValueAt(preStopHook(seconds), "lifecycle", "preStop")
}

var sleepCommand = regexp.MustCompile(`^(?:\S*sh -\w*c\s+)?(?:\S*/)?sleep (\d+)`)

// preStopSleepOf returns how many seconds a hook evidently waits before it does anything else.
func preStopSleepOf(preStop *node) (sleepSeconds int) {
	seconds, _ := preStop.get("sleep", "seconds").wholeNumber()
	if match := sleepCommand.FindStringSubmatch(strings.Join(preStop.get("exec", "command").strings(), " ")); match != nil {
		seconds, _ = strconv.Atoi(match[1])
	}
	return seconds
}
