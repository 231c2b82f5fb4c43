package pods

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

var sleepOnlyPattern = regexp.MustCompile(`^(?:\S*sh -c )?(?:\S*/)?sleep (\d{1,9})s?$`)

// terminationSettings returns PreStop and MayStopEarly of a function.Pod. Ordinary containers get SIGTERM
// together, so a proxy among them may end before the application. Native sidecars get it afterwards.
func terminationSettings(spec *corev1.PodSpec) (preStop time.Duration, mayStopEarly bool) {
	if len(spec.Containers) != 1 {
		return 0, true
	}
	l := spec.Containers[0].Lifecycle
	switch {
	case l == nil || l.PreStop == nil:
		return 0, false
	case l.PreStop.Sleep != nil:
		return time.Duration(min(l.PreStop.Sleep.Seconds, math.MaxInt32)) * time.Second, false
	case l.PreStop.Exec != nil:
		if match := sleepOnlyPattern.FindStringSubmatch(strings.Join(l.PreStop.Exec.Command, " ")); match != nil {
			seconds, _ := strconv.Atoi(match[1]) // at most nine digits
			return time.Duration(seconds) * time.Second, false
		}
	}
	return 0, true
}
