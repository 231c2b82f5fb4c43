package client

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
)

// The API server gets at most 50 changes of replicas a second after a burst of 200,
// even if weir wakes thousands of functions.
func TestWriteRateLimit(t *testing.T) {
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	text := "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{name: c, cluster: {server: \"http://127.0.0.1:1\"}}]\n" +
		"contexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u}]\n"
	must(t, os.WriteFile(kubeconfig, []byte(text), 0o600))
	synctest.Test(t, func(t *testing.T) { // no time passes between two requests
		a, err := New(Config{Kubeconfig: kubeconfig})
		must(t, err)
		defer a.Close()
		limiter, allowed := a.Scaling.RESTClient().GetRateLimiter(), 0
		for range 10_000 {
			if limiter.TryAccept() {
				allowed++
			}
		}
		if allowed != 200 || limiter.QPS() != 50 {
			t.Errorf("%d requests at once, then %v a second", allowed, limiter.QPS())
		}
		if background := a.Background.RESTClient().GetRateLimiter(); !background.TryAccept() {
			t.Error("Events wait for changes of replicas")
		}
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
