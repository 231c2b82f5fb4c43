package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"
)

// sessionClient is a browser, or a client without cookies.
type sessionClient struct {
	isBrowser bool
	cookies   map[string]*http.Cookie
	pod       string
}

// visit fails the test unless the client reaches the same pod as before.
func (c *sessionClient) visit(t *testing.T, url string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c.isBrowser {
		req.Header = http.Header{"Accept": {"text/html"}, "Upgrade-Insecure-Requests": {"1"}}
		for _, cookie := range c.cookies {
			req.AddCookie(cookie)
		}
	}
	resp, err := plainClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	pod := resp.Header.Get("X-Pod")
	if c.pod == "" {
		c.pod, c.cookies = pod, map[string]*http.Cookie{}
	}
	for _, cookie := range resp.Cookies() {
		c.cookies[cookie.Name] = cookie
	}
	if resp.StatusCode != http.StatusOK || pod != c.pod {
		t.Fatalf("%s: %s from %q, but the session is in %s", url, resp.Status, pod, c.pod)
	}
}

func TestSessionsOutlastScalingAndARestartOfWeir(t *testing.T) {
	r := faultRelease(t)
	f := r.deploy(t, functionSpec{Name: "sessions", Replicas: 1, Annotations: map[string]string{
		"weir/function": "true", "weir/sessions": "60s", "weir/zero": "true", "weir/zero-after": "10s", "weir/down-window": "0"}})
	f.waitForReplicas(t, 1)
	leader, follower := r.leaderAndFollower(t)
	instances := []instance{leader, follower}
	visit := func(clients ...*sessionClient) {
		for _, c := range clients {
			for _, w := range instances {
				c.visit(t, w.url+f.path()+"/") // after a redirect, Go would send a Referer, as a frame does
			}
		}
	}
	setMin := func(n string) {
		r.c.k(t, "-n", r.namespace, "annotate", "--overwrite", "deployment", f.name, "weir/min="+n)
	}
	clients := []*sessionClient{{}}
	visit(clients...)
	for _, n := range []int{2, 3} {
		setMin(fmt.Sprint(n))
		f.waitForReplicas(t, n)
		eventually(t, "a browser gets the new pod", func() error {
			c := &sessionClient{isBrowser: true}
			if visit(c); slices.ContainsFunc(clients, func(other *sessionClient) bool { return other.pod == c.pod }) {
				return fmt.Errorf("it got %s", c.pod)
			}
			clients = append(clients, c)
			return nil
		})
	}
	visit(clients...)

	setMin("1")
	r.c.k(t, "-n", r.namespace, "delete", "pod", leader.name)
	instances = r.instances(t, 2)
	visit(clients...)

	// Kubernetes itself would delete the newest pod. New browsers keep coming, and must not keep the second one.
	eventually(t, "the unused pod goes", func() error {
		visit(clients[0], clients[2], &sessionClient{isBrowser: true})
		if s, err := follower.status(f.name); err != nil || s.NumberRequested != 2 {
			return fmt.Errorf("%+v, %v", s, err)
		}
		return nil
	})
	f.waitForReplicas(t, 2)
	last := time.Now()
	visit(clients[0], clients[2])
	f.waitUntilZero(t)
	if unused := time.Since(last); unused < 59*time.Second {
		t.Errorf("at zero after %s", unused)
	}
}
