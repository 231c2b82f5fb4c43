package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Each request fits into the pod alone, but one in six needs a quarter of its memory. The clients call the function's own
// Service, so only fwatchdog can limit them, and it has a read-only root and no volume in which to remember its kills.
func TestRequestsThatKillTheirPodFinish(t *testing.T) {
	const requests, clients, mostKills = 200, 30, 4
	r := requireNode(t).install(t, "oom-requests")
	t.Cleanup(func() { r.c.helm(t, "uninstall", "weir", "-n", r.namespace) })
	f := r.deploy(t, functionSpec{
		Name: "f", Replicas: 1, Memory: "192Mi",
		Annotations: map[string]string{"weir/function": "true", "weir/max": "1"},
		Patch: func(deployment map[string]any) {
			pod := deployment["spec"].(map[string]any)["template"].(map[string]any)["spec"].(map[string]any)
			delete(pod, "volumes")
			delete(pod["containers"].([]map[string]any)[0], "volumeMounts")
		},
	})
	f.waitForReplicas(t, 1)
	url := r.service(t, "f") + "/decode"

	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	photos := make(chan string, requests)
	for photo := range strings.Lines(photosOfMixedSizes(requests)) {
		photos <- photo
	}
	close(photos)
	var served atomic.Int32
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for range clients {
		running.Go(func() {
			for photo := range photos {
				if postUntilServed(ctx, url, photo) {
					served.Add(1)
				}
			}
		})
	}
	running.Wait()
	took := time.Since(began)
	kills, err := f.restarts()
	measured.add("requests that kill their pod", fmt.Sprintf("%d kills in %v", kills, took.Round(time.Second)), fmt.Sprintf("up to %d kills", mostKills))
	if served.Load() != requests || err != nil || kills < 2 || kills > mostKills {
		t.Fatalf("%d of %d requests have succeeded, and the pod was killed %d times, want 2 to %d; %v", served.Load(), requests, kills, mostKills, err)
	}
	f.waitForStatus(t, "the limit and its remedy", func(text string) bool {
		return strings.Contains(text, "limits its requests after repeated OOM kills") && strings.Contains(text, "set max_inflight to")
	})
}

// postUntilServed retries after a second, and returns false when ctx has ended.
func postUntilServed(ctx context.Context, url, body string) bool {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	for ctx.Err() == nil {
		request, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
		if response, err := client.Do(request); err == nil {
			_, err = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			if err == nil && response.StatusCode == http.StatusOK {
				return true
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return false
}
