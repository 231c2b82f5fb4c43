package gateway

import (
	"io"
	"net/http"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestOnlyPodsWithAQueueAreAskedToHandBack(t *testing.T) {
	t.Parallel()
	for queue, want := range map[string]string{"0": "", "5": "true"} {
		s := newServerFixture(t, nil)
		s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(contract.HeaderMaxInflight, "1")
			w.Header().Set(contract.HeaderMaxQueue, queue)
			_, _ = io.WriteString(w, r.Header.Get(contract.HeaderHandBack))
		})))
		if r := s.mustSend("GET", "/f/echo", nil); r.body != want {
			t.Errorf("max_queue=%s: got %+v, want %q", queue, r, want)
		}
	}
}
