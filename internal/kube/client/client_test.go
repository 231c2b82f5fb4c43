package client

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/weir-run/weir/internal/base/function"
)

func newAPI(t *testing.T) *API {
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	text := "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{name: c, cluster: {server: \"http://127.0.0.1:1\"}}]\n" +
		"contexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u}]\n"
	must(t, os.WriteFile(kubeconfig, []byte(text), 0o600))
	a, err := New(Config{Kubeconfig: kubeconfig})
	must(t, err)
	t.Cleanup(a.Close)
	return a
}

// throttle makes a client's requests get 429 with a Retry-After of one second.
func throttle(client rest.Interface) *throttlingServer {
	s := &throttlingServer{}
	client.(*rest.RESTClient).Client = &http.Client{Transport: s}
	return s
}

type throttlingServer struct{ requests int }

func (s *throttlingServer) RoundTrip(*http.Request) (*http.Response, error) {
	s.requests++
	return &http.Response{StatusCode: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}, Body: http.NoBody}, nil
}

func TestWakeUpObeysRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := newAPI(t).Scaling
		server := throttle(api.RESTClient())
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		if _, err := api.Deployments("ns").UpdateScale(ctx, "f", &autoscalingv1.Scale{}, metav1.UpdateOptions{}); server.requests != 3 {
			t.Errorf("%d requests in 2.5 s: %v", server.requests, err)
		}
	})
}

func TestExpiredReductionIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := newAPI(t).Reductions
		server := throttle(api.RESTClient())
		ctx := function.WithExpiry(t.Context(), func() bool { return server.requests >= 2 })
		_, err := api.Deployments("ns").UpdateScale(ctx, "f", &autoscalingv1.Scale{}, metav1.UpdateOptions{})
		if server.requests != 2 || !errors.Is(err, function.ErrExpired) {
			t.Errorf("%d requests: %v", server.requests, err)
		}
	})
}

// A thousand wake-ups with a conflict each do not wait, even after many reductions.
func TestWriteRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // no time passes between two requests
		a := newAPI(t)
		limiter, allowed := a.Scaling.RESTClient().GetRateLimiter(), 0
		for range 10_000 {
			a.Reductions.RESTClient().GetRateLimiter().TryAccept()
			if limiter.TryAccept() {
				allowed++
			}
		}
		if allowed != 3000 || limiter.QPS() != 200 {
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
