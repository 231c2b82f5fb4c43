package jetstream

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// nonceSearch asks the embedded server for the records of many nonces at once. Hardly any new call has one, and
// a request for each would take a tenth of the CPU time of a dataset with short calls.
type nonceSearch struct {
	store *recordStream
	// asking is held during a request, so that the next group can grow.
	asking sync.Mutex

	mu   sync.Mutex
	next *nonceGroup // has not been sent
}

type nonceGroup struct {
	subjects  []string
	done      chan struct{}
	hasRecord bool // or the search has failed
}

// find is like Store.FindByNonce. It too sees every record that was saved before it was called.
func (n *nonceSearch) find(ctx context.Context, nonce storage.Nonce) (storage.ID, error) {
	group := n.join(n.store.noncePattern(nonce))
	select {
	case <-group.done:
		if !group.hasRecord {
			return storage.ID{}, storage.ErrNotFound
		}
	case <-ctx.Done():
	}
	return n.store.FindByNonce(ctx, nonce)
}

func (n *nonceSearch) join(subject string) *nonceGroup {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next == nil {
		n.next = &nonceGroup{done: make(chan struct{})}
		go n.searchNext()
	}
	n.next.subjects = append(n.next.subjects, subject)
	return n.next
}

func (n *nonceSearch) searchNext() {
	n.asking.Lock()
	defer n.asking.Unlock()
	n.mu.Lock()
	group := n.next
	n.next = nil
	n.mu.Unlock()
	group.hasRecord = n.mayHaveRecord(group.subjects)
	close(group.done)
}

// mayHaveRecord is false only if the server says that no subject has one.
func (n *nonceSearch) mayHaveRecord(subjects []string) bool {
	request, err := json.Marshal(map[string]any{"multi_last": subjects, "batch": 1})
	if err != nil {
		return true
	}
	ctx, cancel := withTimeout(context.Background())
	defer cancel()
	s := n.store
	response, err := attemptIn(ctx, s.session, s.windows.recordReads, 1, func(ctx context.Context) (*nats.Msg, error) {
		return s.conn.RequestWithContext(ctx, s.apiPrefix()+"DIRECT.GET."+s.cfg.recordsName(), request)
	})
	// The status 404 is not enough: it also stands for one record that could not be read.
	return err != nil || response.Header.Get("Description") != "No Results"
}
