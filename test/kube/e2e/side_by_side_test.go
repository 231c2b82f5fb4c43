package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

// deploySlimFaaS applies the Deployment of SlimFaaS's README with another name
// and an image without fwatchdog. changes are pairs of old and new text. It has
// no security context, so it cannot run in restrictedRelease.
func (r *release) deploySlimFaaS(t *testing.T, name string, changes ...string) *function {
	t.Helper()
	text, err := os.ReadFile("testdata/slimfaas.yaml")
	if err != nil {
		t.Fatal(err)
	}
	changes = append([]string{"fibonacci1", name,
		"docker.io/axaguildev/fibonacci:latest", r.c.images + "fibonacci-plain:" + imageTag}, changes...)
	for i := 0; i < len(changes); i += 2 {
		if !strings.Contains(string(text), changes[i]) {
			t.Fatalf("no %q to replace in testdata/slimfaas.yaml", changes[i])
		}
	}
	r.manifest(t, strings.NewReplacer(changes...).Replace(string(text)))
	return r.waitForFunction(t, name)
}

// A function with SlimFaaS's annotations and without fwatchdog, and one with
// OpenFaaS's labels and fwatchdog, both scale from zero and back, and
// SlimFaaS's status routes report it.
func TestSlimFaaSAndOpenFaaSFunctions(t *testing.T) {
	c := requireNode(t)
	r := sharedRelease(t)
	original := r.deploySlimFaaS(t, "fibonacci1")
	shortIdleTime := r.deploySlimFaaS(t, "fibonacci2", `SetReplicasMin: "300"`, `SetReplicasMin: "5"`)
	figlet := r.deploy(t, functionSpec{Name: "figlet", Image: "fibonacci",
		Labels: map[string]string{"faas_function": "figlet",
			"com.openfaas.scale.zero": "true", "com.openfaas.scale.zero-duration": "5s"}})
	all := []*function{original, shortIdleTime, figlet}
	// With its own settings, the first one scales to zero after five minutes, once its pod has started.
	eventually(t, "the settings of fibonacci1", func() error {
		if got := r.explain(t, "fibonacci1"); got.Autoscaling.ZeroAfterSeconds != 300 || got.Autoscaling.Floor != 1 || len(got.Faults) != 0 {
			return fmt.Errorf("%+v, want 300 s, a minimum of 1, and no invalid settings", got)
		}
		return nil
	})
	original.scale(t, 0)
	for _, f := range all {
		f.waitUntilZero(t)
		if n := f.endpoints(t); n != 0 {
			t.Fatalf("%d endpoints of %s before the first request", n, f.name)
		}
	}

	instances := r.instances(t, 2)
	watched := instances[0].watch(t)
	mark, begin := c.auditPosition(t), time.Now()
	res := startLoad(t, load{URLs: urls(instances), Clients: 30, N: 60, Next: func(n int64) request {
		return request{Path: all[n%3].path() + "/hello/guillaume"}
	}}).wait()
	res.expectNoFailures(t, "all functions")
	for pod, started := range res.Started {
		if started.Before(begin) {
			t.Errorf("pod %s responded, but started at %v, before the first request", pod, started)
		}
	}
	for i, w := range instances {
		for _, f := range all {
			if resp, text := do(t, http.MethodGet, w.url+f.path()+"/hello/elodie", nil); resp.StatusCode != 200 || text != "Hello elodie\n" {
				t.Errorf("%s: %s %q", f.name, resp.Status, text)
			}
			want := `{"NumberReady":1,"numberRequested":1,"NumberRequested":1,`
			eventually(t, f.name+"'s status", func() error {
				resp, text, err := tryDo(http.MethodGet, w.url+"/status-function/"+f.name, nil)
				if err == nil && !strings.HasPrefix(text, want) {
					err = fmt.Errorf("%s of weir %d: %s %s, want %s", f.name, i, resp.Status, text, want)
				}
				return err
			})
			if resp, _ := do(t, http.MethodGet, w.url+"/wake-function/"+f.name, nil); resp.StatusCode != http.StatusOK {
				t.Errorf("/wake-function/%s, which is running: %s, want 200", f.name, resp.Status)
			}
		}
		if resp, text := do(t, http.MethodPost, w.url+original.path()+"/fibonacci", strings.NewReader(`{"input":10}`)); resp.StatusCode != 200 || text != `{"result":55}`+"\n" {
			t.Errorf("POST /fibonacci: %s %q", resp.Status, text)
		}
	}
	shortIdleTime.waitUntilZero(t)
	figlet.waitUntilZero(t)
	if n, err := original.replicas(); err != nil || n != 1 {
		t.Errorf("fibonacci1, whose zero-after is 300 s: %d replicas, %v", n, err)
	}
	for _, f := range all {
		f.expectOneWake(t, mark)
	}
	for _, f := range all[1:] {
		watched.expectStates(t, f.name, []status{{0, 0}, {1, 1}, {0, 0}})
	}
	watched.expectStates(t, "fibonacci1", []status{{0, 0}, {1, 1}})
}

// expectOneWake fails the test unless weir woke the function exactly once since
// an audit position and otherwise only scaled it to zero.
func (f *function) expectOneWake(t *testing.T, mark int64) {
	t.Helper()
	woken := 0
	for _, w := range f.replicaWrites(t, mark, 0) {
		switch {
		case !w.byWeir() || !w.Done:
		case w.Old == 0 && w.New > 0:
			woken++
		case w.New != 0 && w.New != w.Old:
			t.Errorf("%s: %v", f.name, w)
		}
	}
	if woken != 1 {
		t.Errorf("%s: %d writes from zero, want 1", f.name, woken)
	}
}

// A pod without fwatchdog gets at most as many concurrent requests as its
// annotation allows, from both instances of weir together. The others wait.
func TestConcurrencyLimitOfAPlainPod(t *testing.T) {
	requireNode(t)
	const limit = 4
	r := sharedRelease(t)
	f := r.deploySlimFaaS(t, "fibonacci3", `SlimFaas/ReplicasMin: "0"`,
		fmt.Sprintf("weir/concurrency: \"%d\"\n        weir/max: \"1\"\n        SlimFaas/ReplicasMin: \"0\"", limit))
	f.waitForReplicas(t, 1)
	before, err := f.pods()
	if err != nil || len(before) != 1 {
		t.Fatalf("%d pods, %v", len(before), err)
	}
	res := startLoad(t, load{URLs: urls(r.instances(t, 2)), Clients: 40, N: 200, Next: func(int64) request {
		return request{Path: f.path() + "/hello/julie?ms=50"}
	}}).wait()
	res.expectNoFailures(t, "40 concurrent requests to a pod with a limit of 4")
	if len(res.Pods) != 1 {
		t.Errorf("responses by %v, want one pod", res.Pods)
	}
	resp, _ := do(t, http.MethodGet, "http://"+before[0].Status.PodIP+":8080/hello/test", nil)
	if highest := resp.Header.Get("X-Most"); highest != fmt.Sprint(limit) {
		t.Errorf("the pod had %s concurrent requests, want %d", highest, limit)
	}
}

// An explanation has the fields of /system/function/NAME that weir adds to those of
// OpenFaaS.
type explanation struct {
	Autoscaling struct {
		Leading          bool
		Reason, Why      string
		Floor, Max       int
		ZeroAfterSeconds float64
	}
	Faults []struct{ Object, Key, Value, Expected string }
}

// explain reads the explanation from the leader.
func (r *release) explain(t *testing.T, name string) (e explanation) {
	t.Helper()
	instances := r.instances(t, 2)
	eventually(t, "the leader has evaluated "+name, func() error {
		for _, w := range instances {
			e = explanation{}
			if err := w.getProtected("/system/function/"+name, &e); err != nil {
				return err
			}
			if e.Autoscaling.Leading && e.Autoscaling.Reason != "" {
				return nil
			}
		}
		return fmt.Errorf("none of %d instances: %+v", len(instances), e)
	})
	return e
}

// getProtected reads a route that requires the password.
func (w instance) getProtected(path string, into any) error {
	req, err := http.NewRequest(http.MethodGet, w.url+path, nil)
	if err != nil {
		return err
	}
	req.SetBasicAuth("admin", password)
	resp, err := plainClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// A statusStream records the events of an instance's status stream.
type statusStream struct {
	mu     sync.Mutex
	states map[string][]status // by function, without repetitions
	err    error
}

func (w instance) watch(t *testing.T) *statusStream {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.url+"/status-functions-stream", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	if kind := resp.Header.Get("Content-Type"); resp.StatusCode != http.StatusOK || kind != "text/event-stream" {
		t.Fatalf("/status-functions-stream: %s, %s", resp.Status, kind)
	}
	s := &statusStream{states: map[string][]status{}}
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		defer resp.Body.Close()
		kind := ""
		for in := bufio.NewScanner(resp.Body); in.Scan(); {
			if text, ok := strings.CutPrefix(in.Text(), "event: "); ok {
				kind = text
			}
			if text, ok := strings.CutPrefix(in.Text(), "data: "); ok {
				s.record(kind, text)
			}
		}
	}()
	eventually(t, "a first event", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.states) == 0 && s.err == nil {
			return fmt.Errorf("none")
		}
		return nil
	})
	return s
}

func (s *statusStream) record(kind, data string) {
	var state struct {
		Functions []struct {
			Name string
			status
		}
	}
	err := json.Unmarshal([]byte(data), &state)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil || kind != "state" {
		s.err = fmt.Errorf("event %q, data %q: %v", kind, data, err)
		return
	}
	for _, f := range state.Functions {
		if seen := s.states[f.Name]; len(seen) == 0 || seen[len(seen)-1] != f.status {
			s.states[f.Name] = append(seen, f.status)
		}
	}
}

// expectStates waits until the stream has reported these states in this order.
func (s *statusStream) expectStates(t *testing.T, name string, want []status) {
	t.Helper()
	eventually(t, fmt.Sprintf("the stream reports the states of %s: %v", name, want), func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.err != nil {
			return s.err
		}
		next := 0
		for _, state := range s.states[name] {
			if next < len(want) && state == want[next] {
				next++
			}
		}
		if next < len(want) {
			return fmt.Errorf("seen: %v", s.states[name])
		}
		return nil
	})
}
