package watchdog

import (
	"slices"
	"strings"
	"testing"
)

func TestClientsTakeTurns(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "max_queue=4", "fair_queue=x-key")
	request := func(id string) string {
		return "POST / HTTP/1.1\r\nHost: x\r\nX-Id: " + id + "\r\nX-Key: " + id[:1] + "\r\nContent-Length: 1\r\n\r\nx"
	}
	var all []*client
	for i, id := range []string{"a1", "a2", "a3", "a4"} {
		all = append(all, b.enqueue(i+1, request(id)))
	}
	b.send(request("a5")).want(503, "")
	person := b.send(request("b1"))
	all[3].want(503, "")
	b.release()
	for _, c := range append(all[:3], person) {
		c.want(200, "")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.received, []string{"a1", "b1", "a2", "a3"}) {
		t.Errorf("order: %v", b.received)
	}
}

func TestInvalidFairQueue(t *testing.T) {
	for _, env := range [][]string{{"WATCHDOG_FAIR_QUEUE=address"}, {"WATCHDOG_FAIR_QUEUE=true", "max_inflight=1"}, {"WATCHDOG_FAIR_QUEUE=Host", "max_inflight=1"}} {
		if _, err := fromEnv(t, ModeStreaming, append(env, "fprocess=cat")...); err == nil || !strings.Contains(err.Error(), "FAIR_QUEUE") {
			t.Errorf("%v: %v", env, err)
		}
	}
}
