package gateway

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// queuePod acts like a fwatchdog with one slot. It responds with its name and the kind of HeaderRequeue. If direct clients
// keep it busy, it hands back what it may, and counts that in handedBack, which is otherwise nil.
func queuePod(t *testing.T, name, queue string, handedBack *atomic.Int64) function.Pod {
	return noWatchdogPod(t, name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(contract.HeaderMaxInflight, "1")
		w.Header().Set(contract.HeaderMaxQueue, queue)
		_, _ = io.Copy(io.Discard, r.Body)
		value := r.Header.Get(contract.HeaderRequeue)
		if _, err := time.ParseDuration(value); err == nil {
			value = "limited"
		}
		if value == "limited" && handedBack != nil {
			handedBack.Add(1)
			w.Header().Set(contract.HeaderReject, contract.RejectQueue)
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, name+" "+value)
	}))
}

func TestWhichRequestsAreHandedBack(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		queue  string
		body   io.Reader
		header []string
		want   string
	}{
		{"0", nil, nil, "p "},
		{"5", strings.NewReader("short"), nil, "p limited"},
		{"5", strings.NewReader(strings.Repeat("x", contract.StreamWindowSize+1)), nil, "p true"},
		{"5", io.MultiReader(strings.NewReader("chunked")), nil, "p true"},
		{"5", strings.NewReader("short"), []string{"Expect", "100-continue"}, "p true"},
	} {
		s := newServerFixture(t, nil)
		s.start("f", queuePod(t, "p", c.queue, nil))
		if r := s.mustSend("POST", "/f/", c.body, c.header...); r.body != c.want {
			t.Errorf("max_queue=%s: got %+v, want %q", c.queue, r, c.want)
		}
	}
}

func TestDirectClientsDoNotStarveRequests(t *testing.T) {
	t.Parallel()
	s, handedBack := newServerFixture(t, func(c *Config) { c.HoldTime = 600 * time.Millisecond }), new(atomic.Int64)
	s.start("f", queuePod(t, "busy", "5", handedBack))
	// The pod reports a free slot, but must get a pause after each attempt.
	if r := s.mustSend("GET", "/f/", nil); r.code != http.StatusOK || handedBack.Load() > 3 {
		t.Errorf("got %+v after %d attempts", r, handedBack.Load())
	}
}
