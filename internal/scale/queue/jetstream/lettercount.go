package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// deadLetterReadCost: listing the subjects of this many dead letters takes as long as reading one.
	deadLetterReadCost = 25
	// After it has counted more than manyDeadLetters from the start, a letterCounter does not do so again for recountPauseFactor
	// times as long, but at most maxRecountPause. That limits the load while they are resent one by one.
	manyDeadLetters    = 20_000
	recountPauseFactor = 20
	maxRecountPause    = 30 * time.Second
)

// letterCounter counts the dead letters of each lane. The server can only count by subject, and each dead letter has its own. So
// the numbers are kept, and new dead letters are added to them. After a deletion, all are counted again.
type letterCounter struct {
	store *letterStream
	// files are those of the stream if they can be read, which is faster. Otherwise it is "".
	files natsfile.Stream
	// turn has an element during a count, and guards the other fields.
	turn chan struct{}

	// lanes and total count the dead letters up to lastSeq.
	lanes   map[storage.Lane]int
	total   uint64
	lastSeq uint64
	// created identifies the stream, which starts again at 1 after a loss.
	created     time.Time
	nextRecount time.Time
	recountErr  error
}

// CountDeadLetters implements storage.Store. A count goes on after ctx has ended, so that the next caller need not begin again.
func (s *letterStream) CountDeadLetters(ctx context.Context) (map[storage.Lane]int, error) {
	const action = "count dead letters"
	c := &s.letterCount
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, natserr.Wrap(action, ctx.Err())
	}
	var lanes map[storage.Lane]int
	done := make(chan error, 1)
	go func() {
		defer func() { <-c.turn }()
		err := c.update(context.WithoutCancel(ctx)) // each request has a timeout, and Close ends them
		lanes = maps.Clone(c.lanes)
		done <- err
	}()
	select {
	case err := <-done:
		return lanes, natserr.Wrap(action, err)
	case <-ctx.Done():
		return nil, natserr.Wrap(action, ctx.Err())
	}
}

func (c *letterCounter) update(ctx context.Context) error {
	s := c.store
	lookUp, cancel := withTimeout(ctx)
	defer cancel()
	stream, err := s.js.Stream(lookUp, s.cfg.lettersName())
	if err != nil {
		return err
	}
	info := stream.CachedInfo()
	added := info.State.LastSeq - c.lastSeq
	onlyAdded := info.Created.Equal(c.created) && info.State.LastSeq >= c.lastSeq && info.State.Msgs == c.total+added
	hasFiles := c.files != "" && info.Config.Compression == jetstream.NoCompression
	switch {
	case onlyAdded && added == 0:
		return nil
	case onlyAdded && hasFiles:
		return c.addFromFiles(c.files, info.State)
	case onlyAdded && added*deadLetterReadCost <= info.State.Msgs:
		return c.addByReading(ctx, info.State.LastSeq)
	case info.State.Msgs > manyDeadLetters && time.Now().Before(c.nextRecount):
		return c.recountErr
	}
	// Dead letters that change meanwhile may be miscounted. Then the total is wrong too, and the next update counts again.
	began := time.Now()
	all := letterCounter{store: s, lanes: map[storage.Lane]int{}}
	if hasFiles {
		err = all.addFromFiles(c.files, info.State)
	} else {
		err = all.addFromList(ctx)
	}
	c.nextRecount = time.Now().Add(min(recountPauseFactor*time.Since(began), maxRecountPause))
	c.recountErr = err
	if err != nil {
		return err
	}
	c.lanes = all.lanes
	c.total = all.total
	c.lastSeq = info.State.LastSeq
	c.created = info.Created
	return nil
}

func (c *letterCounter) add(subject string) {
	c.lanes[c.store.deadLetterLane(subject)]++
	c.total++
}

// addFromFiles adds the dead letters after lastSeq from the files of the embedded server.
func (c *letterCounter) addFromFiles(files natsfile.Stream, state jetstream.StreamState) error {
	err := files.EachMessage(c.lastSeq, func(seq uint64, subject []byte) {
		if seq >= state.FirstSeq && seq <= state.LastSeq {
			c.add(string(subject))
		}
	})
	c.lastSeq = state.LastSeq
	return err
}

func (c *letterCounter) addByReading(ctx context.Context, lastSeq uint64) error {
	for ; c.lastSeq < lastSeq; c.lastSeq++ {
		switch msg, err := c.store.getMsg(ctx, c.store.letters, c.lastSeq+1); {
		case err == nil:
			c.add(msg.Subject)
		case !errors.Is(err, jetstream.ErrMsgNotFound):
			return err
		}
	}
	return nil
}

// addFromList adds all dead letters. It asks for the pages of subjects itself, because the client library keeps all of them.
func (c *letterCounter) addFromList(ctx context.Context) error {
	for {
		subjects, total, err := c.store.listLetterSubjects(ctx, c.total)
		if err != nil {
			return err
		}
		for subject := range subjects {
			c.add(subject)
		}
		if len(subjects) == 0 || c.total >= total {
			return nil
		}
	}
}

// listLetterSubjects returns one page of subjects, and how many there are on all pages.
func (s *letterStream) listLetterSubjects(ctx context.Context, offset uint64) (subjects map[string]uint64, total uint64, _ error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	request, _ := json.Marshal(map[string]any{"subjects_filter": s.deadLetterSubject("*", "*"), "offset": offset}) // a text and a number
	msg, err := s.conn.RequestWithContext(ctx, s.apiPrefix()+"STREAM.INFO."+s.cfg.lettersName(), request)
	if err != nil {
		return nil, 0, err
	}
	var response struct {
		State jetstream.StreamState `json:"state"`
		Total uint64                `json:"total"`
		Error *jetstream.APIError   `json:"error"`
	}
	err = json.Unmarshal(msg.Data, &response)
	if response.Error != nil {
		err = response.Error
	}
	return response.State.Subjects, response.Total, err
}

// deadLetterLane returns the lane in the subject of a dead letter.
func (s *letterStream) deadLetterLane(subject string) storage.Lane {
	token, _, _ := strings.Cut(strings.TrimPrefix(subject, s.cfg.Name+".d."), ".")
	return storage.Lane(strings.ReplaceAll(token, "/", "."))
}
