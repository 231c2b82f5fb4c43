package jetstream

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestUnservedLaneGivesUpItsConsumer(t *testing.T) {
	t.Parallel()
	cfg := inAccount(startNATS(t, accountWith("max_consumers: 2")))
	cfg.Lease = time.Second
	s := openAt(t, cfg)
	for _, lane := range []storage.Lane{"deleted", "deleted", "busy", "new"} {
		put(t, s, lane, "x")
	}
	for _, lane := range []storage.Lane{"deleted", "busy"} {
		if err := fetch(t, s, lane, 1)[0].Retry(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Backlogs(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.SetUnservedLanes([]storage.Lane{"deleted"})
	fetchWhenPossible := func(lane storage.Lane, n int) (got []storage.Delivery) {
		waitFor(t, string(lane)+" gets a consumer", func() bool {
			more, _ := s.Fetch(t.Context(), lane, n-len(got), time.Second)
			got = append(got, more...)
			return len(got) == n
		})
		return got
	}
	ack(t, fetchWhenPossible("new", 1)...)
	if _, err := s.calls.queue.Consumer(t.Context(), consumerName("busy")); err != nil {
		t.Errorf("the consumer of the function that exists: %v", err)
	}

	s.SetUnservedLanes(nil)
	if d := fetchWhenPossible("deleted", 2)[0]; d.DeliveryCount() < 2 {
		t.Error("after the function's return, an earlier delivery is forgotten, so the call's attempts would be too")
	}
}
