package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// One asynchronous call crashes the only replica, while another client sends a request every two seconds.
func TestCallThatCrashesItsServer(t *testing.T) {
	r := asyncRelease(t)
	w := r.instances(t, 1)[0]
	// The short run ends before the quiet minutes, so its shares are higher.
	length := shortOrLong(2*time.Minute, 8*time.Minute)
	try := func(name string, env map[string]string, mostFailed float64) func(*testing.T) {
		return func(t *testing.T) {
			f := r.deploy(t, functionSpec{Name: r.unused(name), Replicas: 1, Env: env, Annotations: map[string]string{"weir/function": "true", "weir/max": "1"}})
			f.waitForReplicas(t, 1)
			send(t, "GET", w.url+f.path(), "", nil)
			call := send(t, "POST", w.url+"/async-function/"+f.name+"/crash", "", nil).header.Get("Location")
			failed, all := postRegularly(w.url+f.path(), length)
			measured.add("requests that fail beside a call that crashes "+name, fmt.Sprintf("%d of %d in %v", failed, all, length), fmt.Sprintf("%.0f %%", 100*mostFailed))
			if float64(failed) > mostFailed*float64(all) {
				t.Errorf("%d of %d other requests have failed", failed, all)
			}
			if state := send(t, "GET", w.url+call, "", nil).body; !strings.Contains(state, `"retrying"`) || !strings.Contains(state, "the handler crashed") {
				t.Errorf("the call: %s", state)
			}
			if status, err := r.commandOutput(t.Context(), w, "status", f.name); err != nil || !strings.Contains(status, "crashes in the last hour") {
				t.Errorf("weir status: %s, %v", status, err)
			}
			events := f.events(t)
			hasEvent := func(reason string) bool {
				return slices.ContainsFunc(events, func(e event) bool { return e.Reason == reason })
			}
			if !hasEvent("Crashed") || hasEvent("NotStarted") {
				t.Errorf("Events: %+v", events)
			}
		}
	}
	together(t, map[string]func(*testing.T){
		"default":         try("the-container", nil, shortOrLong(0.6, 0.25)),
		"handler_restart": try("the-handler", map[string]string{"handler_restart": "true"}, 0.05),
	})
}

// postRegularly sends a request every two seconds, each with a timeout of five.
func postRegularly(url string, length time.Duration) (failed, all int) {
	client := &http.Client{Transport: plainClient.Transport, Timeout: 5 * time.Second}
	var requests sync.WaitGroup
	var failures atomic.Int64
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(2 * time.Second) {
		all++
		requests.Go(func() {
			response, err := client.Post(url, "text/plain", strings.NewReader("x"))
			if err == nil {
				response.Body.Close()
			}
			if err != nil || response.StatusCode != http.StatusOK {
				failures.Add(1)
			}
		})
	}
	requests.Wait()
	return int(failures.Load()), all
}
