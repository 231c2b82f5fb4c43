package api

import (
	"net/http"
	"testing"

	"github.com/weir-run/weir/internal/scale/memory"
)

// slowClient calls meanwhile while it receives a response.
type slowClient struct {
	http.ResponseWriter
	meanwhile func()
}

func (c slowClient) Write(body []byte) (int, error) {
	c.meanwhile()
	return len(body), nil
}

func TestSlowClientStopsQueriesOnlyIfItsResponseDoesNotFit(t *testing.T) {
	t.Parallel()
	const largestQuery = 128 << 20
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 64 << 20, Free: 64 << 20} }})
	spare := budget.Spare()
	queries := budget.NewAccount(memory.Read)
	for size, wantWait := range map[int]bool{1 << 20: false, 12 << 20: true} {
		client := slowClient{meanwhile: func() {
			if got := queries.MustWait(largestQuery); got != wantWait {
				t.Errorf("beside a response of %d bytes, a query must wait: %t", size, got)
			}
			if held := spare - budget.Spare(); held != int64(size) {
				t.Errorf("a response of %d bytes holds %d", size, held)
			}
		}}
		w := queryResponse{ResponseWriter: client, read: &memory.Reservation{Account: queries}}
		if _, err := w.Write(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		w.read.Release()
	}
}
