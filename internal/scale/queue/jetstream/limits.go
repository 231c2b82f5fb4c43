package jetstream

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// This file obeys the limits that the administrator of external servers has set.

// duplicateWindowErrorPattern matches the error for a stream whose duplicate window is too long.
var duplicateWindowErrorPattern = regexp.MustCompile(`duplicates window can not be larger th[ae]n server limit of ([0-9a-zµ.]+)`)

// lowerDuplicateWindow reports whether err is about the server's limit of the duplicate window, and then uses that limit.
func (s *Store) lowerDuplicateWindow(err error) (lowered bool) {
	if err == nil {
		return false
	}
	match := duplicateWindowErrorPattern.FindStringSubmatch(err.Error())
	if match == nil {
		return false
	}
	limit, err := time.ParseDuration(match[1])
	if err != nil || limit <= 0 || limit >= s.duplicateWindow() {
		return false
	}
	s.maxWindow.Store(int64(limit))
	s.log.Warn("the NATS server remembers stored calls for less than WEIR_ASYNC_WINDOW; a call that got no 202 may run twice if it is sent again later than that; raise jetstream.limits.duplicate_window on the servers, or lower WEIR_ASYNC_WINDOW",
		"duplicate_window", limit, "window", s.cfg.Window)
	return true
}

// duplicateWindow returns the duplicate window of the queue.
func (s *Store) duplicateWindow() time.Duration {
	if limit := s.maxWindow.Load(); limit > 0 {
		return time.Duration(limit)
	}
	return s.cfg.Window
}

// checkMaxPayload logs a warning if the server does not accept items and records of the configured size.
func (s *Store) checkMaxPayload() {
	if s.MaxItemSize() < s.cfg.MaxData {
		s.log.Warn("the largest asynchronous calls do not fit into a NATS message, and get 413; raise max_payload on the servers, or lower WEIR_ASYNC_MAX_BODY",
			"max_payload", s.conn.MaxPayload(), "needed", s.cfg.maxMessage()+maxHeaderSize)
	} else if s.MaxItemSize() < s.cfg.MaxRecord {
		s.log.Warn("the largest results do not fit into a NATS message, and are not stored; raise max_payload on the servers, or lower WEIR_ASYNC_RESULT_SIZE",
			"max_payload", s.conn.MaxPayload(), "needed", s.cfg.MaxRecord+maxHeaderSize)
	}
}

const (
	// maxFreedConsumers is how many consumers are deleted at once so that others can be created.
	maxFreedConsumers = 16
	// consumerFreeInterval is the time until the next search for consumers to delete, if there were none.
	consumerFreeInterval = time.Second
)

// consumerListThrottle keeps many waiting lanes from listing the consumers all the time.
type consumerListThrottle struct {
	sync.Mutex
	next time.Time
}

// createConsumer creates or updates the consumer of a lane. At the limit of consumers it deletes those of
// empty lanes, and of functions that do not exist.
//
// weir sets no limit for the stream, although that would lift the default of NATS 2.15: a server rejects a
// stream whose limit is above that of the account, which may be set later.
func (s *callStream) createConsumer(ctx context.Context, lane storage.Lane) (jetstream.Consumer, error) {
	create := func(ctx context.Context) (jetstream.Consumer, error) {
		return s.js.CreateOrUpdateConsumer(ctx, s.queueName(), s.consumerConfig(lane))
	}
	c, err := retry(ctx, s.session, create)
	if !natserr.HasCode(err, natserr.CodeMaxConsumers) {
		return c, err
	}
	if freeErr := s.deleteSpareConsumers(ctx); freeErr != nil {
		err = errors.Join(err, freeErr)
	} else {
		c, err = retry(ctx, s.session, create)
		if !natserr.HasCode(err, natserr.CodeMaxConsumers) {
			return c, err
		}
	}
	return nil, fmt.Errorf("NATS allows no more consumers, so these calls wait until another function has none; weir needs one for each function with queued calls, and one for callbacks: raise max_consumers of the account or of the stream %s: %w", s.queueName(), err)
}

// deleteSpareConsumers deletes some of the consumers for which isSpare is true.
func (s *callStream) deleteSpareConsumers(ctx context.Context) error {
	s.search.Lock()
	defer s.search.Unlock()
	if time.Now().Before(s.search.next) {
		return nil
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	var spare []storage.Lane
	err := s.eachConsumer(ctx, func(c *jetstream.ConsumerInfo) {
		if s.isSpare(c) && strings.HasPrefix(c.Name, consumerPrefix) && len(spare) < maxFreedConsumers {
			spare = append(spare, s.laneOf(c.Config.FilterSubject))
		}
	})
	if len(spare) == 0 {
		s.search.next = time.Now().Add(consumerFreeInterval)
	}
	for _, lane := range spare {
		err = errors.Join(err, s.deleteUnusedConsumer(ctx, lane, s.isSpare))
	}
	return err
}
