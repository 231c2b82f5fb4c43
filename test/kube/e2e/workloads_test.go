package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// A StatefulSet starts its pods in order, each after the previous one is ready,
// and removes them from the highest ordinal down.
func TestStatefulSet(t *testing.T) {
	c := requireNode(t)
	const replicas = 3
	r := restrictedRelease(t)
	spec := scaleToZero("ordered", map[string]string{"weir/min": fmt.Sprint(replicas), "weir/zero-after": "8s"})
	spec.Patch = func(d map[string]any) {
		d["kind"] = "StatefulSet"
		d["spec"].(map[string]any)["serviceName"] = "ordered"
		container(d)["readinessProbe"] = map[string]any{"httpGet": map[string]any{"path": "/_/ready", "port": 8080}, "periodSeconds": 1}
	}
	f := r.deploy(t, spec)
	t.Cleanup(func() {
		if _, err := c.kubectl("", "-n", r.namespace, "delete", "statefulset", "ordered", "--wait=false"); err != nil {
			t.Log(err)
		}
	})
	requested := func() (n int) {
		var s struct{ Spec struct{ Replicas int } }
		if err := c.get("/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/ordered", &s); err != nil {
			t.Fatal(err)
		}
		return s.Spec.Replicas
	}
	if n := requested(); n != 0 {
		t.Fatalf("%d replicas before the first request", n)
	}
	mark := c.auditPosition(t)
	w := r.instances(t, 2)[0]
	if resp, text := do(t, http.MethodGet, w.url+f.path(), nil); resp.StatusCode != http.StatusOK || resp.Header.Get("X-Pod") != "ordered-0" {
		t.Errorf("first response: %s %s by %q, want the first pod", resp.Status, text, resp.Header.Get("X-Pod"))
	}
	// Requests keep the function up until all pods are ready.
	load := startLoad(t, load{URLs: []string{w.url}, Clients: 1, Pause: 200 * time.Millisecond, Next: func(int64) request { return request{Path: f.path()} }})
	f.waitForReplicas(t, replicas)
	pods, err := f.pods()
	if err != nil {
		t.Fatal(err)
	}
	load.stop().expectNoFailures(t, "while the pods start")
	slices.SortFunc(pods, func(a, b pod) int { return strings.Compare(a.Metadata.Name, b.Metadata.Name) })
	for i, p := range pods {
		if want := fmt.Sprintf("ordered-%d", i); p.Metadata.Name != want {
			t.Fatalf("pod %s, want %s", p.Metadata.Name, want)
		}
		if i > 0 && p.Metadata.CreationTimestamp.Before(pods[i-1].Metadata.CreationTimestamp) {
			t.Errorf("%s was created before %s", p.Metadata.Name, pods[i-1].Metadata.Name)
		}
	}
	// While the StatefulSet is scaled down, the first pods stay.
	eventually(t, "the StatefulSet is at zero", func() error {
		pods, err := f.pods()
		if err != nil {
			return err
		}
		var stay []string
		for _, p := range pods {
			if p.Metadata.DeletionTimestamp == nil {
				stay = append(stay, p.Metadata.Name)
			}
		}
		slices.Sort(stay)
		for i, name := range stay {
			if want := fmt.Sprintf("ordered-%d", i); name != want {
				t.Errorf("pods %v are left, without %s", stay, want)
			}
		}
		if n := requested(); n != 0 || len(pods) > 0 {
			return fmt.Errorf("%d replicas requested, %d pods", n, len(pods))
		}
		return nil
	})
	var made []string
	for _, w := range f.replicaWrites(t, mark, 0) {
		if w.byWeir() && w.Done {
			made = append(made, fmt.Sprintf("%s/%s %d → %d", w.ObjectRef.Resource, w.ObjectRef.Subresource, w.Old, w.New))
		}
	}
	if want := []string{"statefulsets/scale 0 → 3", "statefulsets/scale 3 → 0"}; !slices.Equal(made, want) {
		t.Errorf("weir wrote %v, want %v", made, want)
	}
	f.recordedWrites(t, mark, 0)
}

// If an HPA controls the replicas, weir only wakes the function and scales it
// to zero, whatever the load.
func TestHPAOwnsTheReplicas(t *testing.T) {
	c := requireNode(t)
	const minReplicas = 2
	r := restrictedRelease(t)
	spec := scaleToZero("hpa", map[string]string{"weir/target": "1", "weir/zero-after": "5s"})
	f := r.deploy(t, spec)
	f.waitUntilZero(t)
	// There is no metrics server: this HPA only enforces its minimum.
	r.manifest(t, fmt.Sprintf(`{"apiVersion":"autoscaling/v2","kind":"HorizontalPodAutoscaler","metadata":{"name":"hpa"},"spec":{
		"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"hpa"},"minReplicas":%d,"maxReplicas":4,
		"metrics":[{"type":"Resource","resource":{"name":"cpu","target":{"type":"Utilization","averageUtilization":50}}}]}}`, minReplicas))
	mark := c.auditPosition(t)
	// Ten concurrent requests with a target of one: without the HPA, weir would request more
	// pods.
	running := startLoad(t, load{URLs: urls(r.instances(t, 2)), Clients: 10, Next: func(int64) request { return request{Path: f.path() + "?ms=1000"} }})
	f.waitForReplicas(t, minReplicas)
	eventually(t, "weir leaves scaling to the HPA", func() error {
		e := r.explain(t, "hpa").Autoscaling
		if e.Reason != "autoscaled" {
			return fmt.Errorf("%+v", e)
		}
		return nil
	})
	running.stop().expectNoFailures(t, "under an HPA")
	f.waitUntilZero(t)
	var made []string
	scaledByHPA := false
	for _, w := range f.replicaWrites(t, mark, 0) {
		if w.byWeir() && w.Done {
			made = append(made, fmt.Sprintf("%d → %d", w.Old, w.New))
		}
		scaledByHPA = scaledByHPA || !w.byWeir() && w.New == minReplicas
	}
	if want := []string{"0 → 1", fmt.Sprintf("%d → 0", minReplicas)}; !slices.Equal(made, want) || !scaledByHPA {
		t.Errorf("weir wrote %v, want %v; the HPA must set %d replicas in between: %v", made, want, minReplicas, scaledByHPA)
	}
	f.recordedWrites(t, mark, 0)
}
