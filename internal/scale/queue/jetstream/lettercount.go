package jetstream

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue"
)

// deadLetterReadCost: listing the subjects of this many dead letters takes as long as reading one.
const deadLetterReadCost = 25

// deadLetterCounts has the numbers of dead letters up to lastSeq. The server can only count by subject, and each dead
// letter has its own, so the numbers are kept and updated.
type deadLetterCounts struct {
	mu      sync.Mutex
	lanes   map[queue.Lane]int
	total   uint64
	lastSeq uint64
	// created identifies the stream, which starts again at 1 after a loss.
	created time.Time
}

// CountDeadLetters implements queue.Store. It takes one small request if nothing has changed, and one more for each
// new dead letter. After a deletion it lists all subjects.
func (s *Store) CountDeadLetters(ctx context.Context) (map[queue.Lane]int, error) {
	c := &s.letterCount
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	stream, err := s.js.Stream(ctx, s.deadLetterStreamName())
	if err != nil {
		return nil, wrapError("count dead letters", err)
	}
	info := stream.CachedInfo()
	added := info.State.LastSeq - c.lastSeq
	onlyAdded := info.Created.Equal(c.created) && info.State.LastSeq >= c.lastSeq && info.State.Msgs == c.total+added
	if onlyAdded && added*deadLetterReadCost <= info.State.Msgs {
		err = s.countNewDeadLetters(ctx, c, info.State.LastSeq)
	} else {
		err = s.countAllDeadLetters(ctx, c, stream)
	}
	if err != nil {
		return nil, wrapError("count dead letters", err)
	}
	return maps.Clone(c.lanes), nil
}

func (s *Store) countNewDeadLetters(ctx context.Context, c *deadLetterCounts, lastSeq uint64) error {
	for ; c.lastSeq < lastSeq; c.lastSeq++ {
		switch msg, err := s.getMsg(ctx, s.letters, c.lastSeq+1); {
		case err == nil:
			c.lanes[s.deadLetterLane(msg.Subject)]++
			c.total++
		case !errors.Is(err, jetstream.ErrMsgNotFound):
			return err
		}
	}
	return nil
}

// countAllDeadLetters may miscount dead letters that change meanwhile. Then the total is wrong too, and the next call
// counts again.
func (s *Store) countAllDeadLetters(ctx context.Context, c *deadLetterCounts, stream jetstream.Stream) error {
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(s.deadLetterSubject("*", "*")))
	if err != nil {
		return err
	}
	c.lanes, c.total, c.lastSeq, c.created = map[queue.Lane]int{}, 0, info.State.LastSeq, info.Created
	for subject, n := range info.State.Subjects {
		c.lanes[s.deadLetterLane(subject)] += int(n)
		c.total += n
	}
	return nil
}

// deadLetterLane returns the lane in the subject of a dead letter.
func (s *Store) deadLetterLane(subject string) queue.Lane {
	token, _, _ := strings.Cut(strings.TrimPrefix(subject, s.cfg.Name+".d."), ".")
	return queue.Lane(strings.ReplaceAll(token, "/", "."))
}
