package e2e

import (
	"fmt"
	"testing"
	"time"
)

// With the chart's defaults, requests run in all slots of a pod, however they are spread over the two instances.
func TestNoRequestWaitsBesideAFreeSlot(t *testing.T) {
	requireNode(t)
	const slots = 4
	r := sharedRelease(t)
	f := r.deploy(t, functionSpec{
		Name: r.unused("slots"), Replicas: 1,
		// The guards of a new pod delay requests until they know what these need.
		Env:         map[string]string{"max_inflight": fmt.Sprint(slots), "max_memory": "off", "max_pids": "off"},
		Annotations: map[string]string{"weir/function": "true", "weir/min": "1", "weir/max": "1"},
		Patch: func(d map[string]any) {
			container(d)["readinessProbe"] = map[string]any{
				"httpGet": map[string]any{"path": "/_/ready", "port": 8080}, "periodSeconds": 2, "failureThreshold": 2,
			}
		},
	})
	r.manifest(t, fmt.Sprintf(`{"apiVersion":"v1","kind":"Service","metadata":{"name":%q},"spec":{"selector":{"app":%[1]q},"ports":[{"port":8080}]}}`, f.name))
	f.waitForReplicas(t, 1)
	both := r.instances(t, 2)
	pods, err := f.pods()
	if err != nil || len(pods) != 1 {
		t.Fatalf("%d pods: %v", len(pods), err)
	}
	name := pods[0].Metadata.Name
	for _, first := range []int{slots, 0, 1} {
		begin := time.Now()
		releaseFirst := occupy(t, both[0].url+f.path(), first)
		releaseSecond := occupy(t, both[1].url+f.path(), slots-first)
		expectWithin(t, fmt.Sprintf("%d and %d requests run", first, slots-first), time.Since(begin), time.Second)
		eventually(t, "all slots are taken at once", func() error { return f.readiness(name, false) })
		releaseFirst()
		releaseSecond()
		eventually(t, "the pod has room again", func() error { return f.readiness(name, true) })
	}

	// Both instances compete for the slots, with bodies that are too large to be sent twice.
	startLoad(t, load{URLs: urls(both), Clients: 4 * slots, N: 100, Next: func(n int64) request {
		return request{Path: f.path() + "?ms=100", Body: randomBody(n, 200<<10)}
	}}).wait().expectNoFailures(t, "uploads under overload")
}
