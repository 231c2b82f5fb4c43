package pods

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestStartupDeadline(t *testing.T) {
	const (
		probe     = "startupProbe: {initialDelaySeconds: 60, periodSeconds: 60, failureThreshold: 28}" // 30 minutes
		probed    = "nodeName: node, containers: [{name: f, " + probe + "}]"
		scheduled = "conditions: [{type: PodScheduled, status: 'True', lastTransitionTime: '2027-01-01T10:00:00Z'}]"
	)
	running := func(since, restarts string) string {
		return "[{name: f, restartCount: " + restarts + ", state: {running: {startedAt: '2027-01-01T" + since + ":00Z'}}}]"
	}
	loading := scheduled + ", containerStatuses: " + running("10:05", "0")
	for name, c := range map[string]struct{ spec, status, want string }{
		"it loads":               {probed, loading, "10:35"},
		"it waits for its image": {probed, scheduled, "11:30"},
		"its image came late":    {probed, scheduled + ", containerStatuses: " + running("11:20", "0"), "11:50"},
		"it has crashed once":    {probed, scheduled + ", containerStatuses: " + running("10:10", "1"), "10:40"},
		"it keeps restarting":    {probed, scheduled + ", containerStatuses: " + running("15:00", "9"), "11:30"},
		"slow checks":            {"nodeName: node, containers: [{name: f, startupProbe: {periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 9}}]", loading, "10:15"},
		"a sidecar loads":        {"nodeName: node, containers: [{name: g}], initContainers: [{name: f, restartPolicy: Always, " + probe + "}]", scheduled + ", initContainerStatuses: " + running("10:05", "0"), "10:35"},
		"no probe":               {"nodeName: node, containers: [{name: f}]", loading, ""},
		"no node":                {"containers: [{name: f, " + probe + "}]", "", ""},
		"ready":                  {probed, "conditions: [{type: Ready, status: 'True'}]", ""},
	} {
		info := Read(podtest.FromYAML(t, c.spec, c.status)).Info
		got := ""
		if !info.StartupDeadline.IsZero() {
			got = info.StartupDeadline.UTC().Format("15:04")
		}
		if got != c.want || info.Unscheduled != (name == "no node") {
			t.Errorf("%s: the deadline is %q, want %q; unscheduled: %t", name, got, c.want, info.Unscheduled)
		}
	}
}

func TestHugeStartupProbeDoesNotOverflow(t *testing.T) {
	p := podtest.FromYAML(t, "nodeName: node, containers: [{name: f, startupProbe: {periodSeconds: 2147483647, failureThreshold: 2147483647}}]", "")
	p.CreationTimestamp.Time = time.Now()
	if deadline := Read(p).Info.StartupDeadline; time.Until(deadline) < 24*time.Hour {
		t.Errorf("the deadline is %v", deadline)
	}
}
