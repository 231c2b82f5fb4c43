package jetstream

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestNonceSearchSeesEachEarlierRecord(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	var clients sync.WaitGroup
	for range 16 {
		clients.Go(func() {
			for seq := range uint64(20) {
				id := newID(seq + 1)
				if got, err := embeddedCallsOf(s).nonces.ended.find(t.Context(), id.Nonce); !errors.Is(err, storage.ErrNotFound) {
					t.Errorf("before its record: got %v, %v", got, err)
				}
				if err := s.Save(t.Context(), id, []byte("result"), time.Hour); err != nil {
					t.Error(err)
				}
				if got, err := embeddedCallsOf(s).nonces.ended.find(t.Context(), id.Nonce); got != id {
					t.Errorf("got %v, %v, want %v", got, err, id)
				}
			}
		})
	}
	clients.Wait()
	unused := []string{s.outcomes.noncePattern(newID(1).Nonce), s.outcomes.noncePattern(newID(1).Nonce)}
	if embeddedCallsOf(s).nonces.ended.mayHaveRecord(unused) {
		t.Error("one request does not rule out new nonces")
	}
	s.Close()
	if _, err := embeddedCallsOf(s).nonces.ended.find(t.Context(), newID(1).Nonce); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("without the server: got %v", err)
	}
}
