package gateway

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// twoGateways returns two gateways that know of each other, with the function a.
func twoGateways(t *testing.T, pod function.Pod) (both [2]*serverFixture) {
	for rank := range both {
		both[rank] = newServerFixture(t, func(c *Config) { c.Share = func() (int, int) { return rank, 2 } })
		both[rank].start("a", pod)
	}
	return both
}

// holdSlot returns when a request to functionHandler at base runs. It runs until release is called.
func (s *serverFixture) holdSlot(base string) (release func()) {
	s.t.Helper()
	res, err := s.client.Get(base + "/events")
	if err != nil {
		s.t.Fatal(err)
	}
	release = func() { _ = res.Body.Close() }
	s.t.Cleanup(release)
	if res.StatusCode != http.StatusOK {
		s.t.Fatal(res.Status)
	}
	return release
}

// Uploads that are too large to be repeated wait while another gateway has all slots.
func TestUploadsWaitForBorrowedSlots(t *testing.T) {
	const slots, size = 4, 1 << 20
	both := twoGateways(t, startWatchdog(t, "a-0", "max_inflight=4").pod)
	var releases []func()
	for range slots {
		releases = append(releases, both[0].holdSlot("http://"+both[0].addr+"/function/a"))
	}
	var uploads sync.WaitGroup
	defer uploads.Wait()
	for _, s := range both {
		for i := range 2 * slots {
			var body io.Reader = bytes.NewReader(make([]byte, size))
			if i%2 == 0 {
				body = io.MultiReader(body) // without Content-Length
			}
			uploads.Go(func() {
				if r, err := s.send(http.MethodPost, "/a/request", body); err != nil || !strings.Contains(r.body, `"Body":1048576`) {
					t.Errorf("%d %s, %v", r.code, r.body, err)
				}
			})
		}
		s.awaitQueued("a", 2*slots)
	}
	if both[1].demand("a").Pods["a-0"].Rejected == 0 {
		t.Error("the pod has rejected no upload")
	}
	for _, release := range releases {
		release()
	}
}

// A gateway learns only from probes that somebody else has released a slot, so a waiting request must speed them up.
func TestWaitingRequestGetsSlotOfOthers(t *testing.T) {
	for _, holder := range []string{"another gateway", "direct client"} {
		t.Run(holder, func(t *testing.T) {
			pod := startWatchdog(t, "a-0", "max_inflight=1").pod
			both := twoGateways(t, pod)
			base, s := "http://"+both[0].addr+"/function/a", both[1]
			if holder == "direct client" {
				base = "http://" + pod.Addr
			}
			release := s.holdSlot(base)
			var waiting sync.WaitGroup
			defer waiting.Wait()
			waiting.Go(func() {
				if r, err := s.send(http.MethodPost, "/a/request", nil); err != nil || r.code != http.StatusOK {
					t.Errorf("%d %s, %v", r.code, r.body, err)
				}
			})
			e := s.fleet.Get(s.dispatcher("a").Ref())
			programtest.Eventually(t, "the pod is probed often", e.HasSlotWaiters)
			release()
			waiting.Wait()
			programtest.Eventually(t, "the pod is probed rarely", func() bool { return !e.HasSlotWaiters() })
		})
	}
}
