package kube

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// kubelet serves the logs of all pods. Each pod writes a line per second from logEpoch on, some
// milliseconds after the others, and then one long line.
type kubelet struct {
	mu       sync.Mutex
	pods     map[string][]string // by namespace, in order of the first request
	followed map[string]int      // by pod, the number of requests to follow its log
}

var logEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const kubeletLines = 3

func (k *kubelet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.Split(r.URL.Path, "/") // /containerLogs/NAMESPACE/POD/CONTAINER
	namespace, name := path[2], path[3]
	k.mu.Lock()
	if !slices.Contains(k.pods[namespace], name) {
		k.pods[namespace] = append(k.pods[namespace], name)
	}
	i := slices.Index(k.pods[namespace], name)
	if r.URL.Query().Get("follow") == "true" {
		k.followed[name]++
	}
	k.mu.Unlock()
	since, _ := time.Parse(time.RFC3339, r.URL.Query().Get("sinceTime"))
	for n := range kubeletLines {
		if at := logEpoch.Add(time.Duration(n)*time.Second + time.Duration(i)*time.Millisecond); !at.Before(since) {
			fmt.Fprintf(w, "%s line %d\n", at.Format(time.RFC3339Nano), n)
		}
	}
	fmt.Fprintf(w, "%s %s\n", logEpoch.Add(time.Minute).Format(time.RFC3339Nano), strings.Repeat("x", maxLogLine))
	// The stream ends although it was to be followed, as when a container restarts.
}

// startKubelet makes the API server read all logs from a kubelet.
func (c *cluster) startKubelet(t *testing.T) *kubelet {
	t.Helper()
	requireAlone(t) // the pods of all tests are on this node
	k := &kubelet{pods: map[string][]string{}, followed: map[string]int{}}
	server := httptest.NewTLSServer(k)
	t.Cleanup(server.Close)
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	number, _ := strconv.Atoi(port)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}, Status: corev1.NodeStatus{
		Addresses:       []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: host}},
		DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: int32(number)}},
	}}
	_, err := c.admin.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	must(t, err)
	t.Cleanup(func() { c.admin.CoreV1().Nodes().Delete(context.Background(), "node", metav1.DeleteOptions{}) })
	return k
}

func TestLogs(t *testing.T) {
	p, l := startDeployer(t)
	k := p.startKubelet(t)
	must(t, l.Deploy(t.Context(), p.request("f"), false))
	pods := func(n int) {
		p.resize(t, p.ref("f"), n)
		eventually(t, "pods", func() bool {
			e := l.fleet.Get(p.ref("f"))
			return e != nil && len(e.Function().Pods) == n &&
				!slices.ContainsFunc(e.Function().Pods, func(pod function.Pod) bool { return pod.Addr == "" })
		})
	}
	pods(2)
	read := func(r logs.Request) (all []logs.Message) {
		t.Helper()
		r.Name, r.Namespace = "f", p.namespace
		must(t, l.Logs(t.Context(), r, func(m logs.Message) error { all = append(all, m); return nil }))
		for i := range all[1:] {
			if all[i+1].Timestamp.Before(all[i].Timestamp) {
				t.Errorf("not in order: %v, %v", all[i].Timestamp, all[i+1].Timestamp)
			}
		}
		return all
	}
	// The long line has two parts.
	all := read(logs.Request{})
	if len(all) != 2*(kubeletLines+2) || all[0].Text != "line 0" || all[0].Name != "f" || all[0].Instance == all[1].Instance {
		t.Errorf("%d messages, the first %.300v", len(all), all[0])
	}
	since := logEpoch.Add(time.Second + 500*time.Microsecond)
	if got := read(logs.Request{Since: &since}); len(got) != 2*(kubeletLines+2)-3 {
		t.Errorf("%d messages since the second line of the first pod", len(got))
	}
	if got := read(logs.Request{Instance: all[0].Instance}); len(got) != kubeletLines+2 {
		t.Errorf("%d messages of one pod", len(got))
	}

	// Each line is passed on once, and those of new pods too.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var mu sync.Mutex
	count := map[string]int{}
	done := make(chan error)
	go func() {
		done <- l.Logs(ctx, logs.Request{Name: "f", Namespace: p.namespace, Follow: true}, func(m logs.Message) error {
			mu.Lock()
			defer mu.Unlock()
			count[m.Instance]++
			return nil
		})
	}()
	pods(3)
	// The third request for a log shows that the second stream has been read to its end.
	programtest.WaitFor(t, "the logs of three pods were read twice", func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		if len(k.followed) < 3 || slices.Min(slices.Collect(maps.Values(k.followed))) < 3 {
			return fmt.Errorf("requests: %v", k.followed)
		}
		return nil
	})
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if len(count) != 3 {
		t.Errorf("messages of %d pods, want 3", len(count))
	}
	for name, n := range count {
		if n != kubeletLines+2 {
			t.Errorf("%d messages of %s", n, name)
		}
	}

	failed := errors.New("client disconnected")
	request := logs.Request{Name: "f", Namespace: p.namespace, Follow: true}
	if err := l.Logs(t.Context(), request, func(logs.Message) error { return failed }); err != failed {
		t.Errorf("%v, expected the error of yield", err)
	}
	for range maxLogStreams {
		l.logStreams <- struct{}{}
	}
	request.Follow = false
	if err := l.Logs(t.Context(), request, nil); !errors.Is(err, function.ErrUnavailable) {
		t.Errorf("with too many streams: %v", err)
	}
	request.Name = "g"
	if err := l.Logs(t.Context(), request, nil); !errors.Is(err, function.ErrNotFound) {
		t.Errorf("an unknown function: %v", err)
	}
}
