package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// maxPullWait is the maximum time that one request waits at the server. It limits the delay after
	// a server was killed.
	maxPullWait = 5 * time.Second
	// pullGrace is the additional time for the response.
	pullGrace = time.Second
	// maxPullBytes is the maximum size of one response, which is in memory twice. A single item may be
	// larger.
	maxPullBytes = 16 << 20
	// slowLinkPullBytes replaces pullByteLimit for slowLinkPeriod after a response was late. On a slow connection, the rest of a
	// large response would make the next one late too.
	slowLinkPullBytes = 1 << 20
	slowLinkPeriod    = time.Minute
	// unlimitedBytes is more than the size of any item.
	unlimitedBytes = 1 << 30
	// clockTolerance is the tolerance for the server's clock and timers.
	clockTolerance = time.Second
)

// FetchWithin implements storage.Store.
func (s *callStream) FetchWithin(ctx context.Context, lane storage.Lane, n, maxBytes int, timeout time.Duration) ([]storage.Delivery, error) {
	if err := checkLane(lane); err != nil {
		return nil, err
	}
	if n < 1 {
		return nil, nil
	}
	deadline := time.Now().Add(timeout)
	bytes := min(maxBytes, s.pullByteLimit())
	for recreated := false; ; {
		start := time.Now()
		items, status, err := s.pull(ctx, lane, newPullRequest(n, bytes, min(deadline.Sub(start), maxPullWait)))
		switch {
		case len(items) > 0:
			return items, nil
		case errors.Is(ctx.Err(), context.DeadlineExceeded) && time.Since(deadline) > pullGrace:
			return nil, fmt.Errorf("fetch from %s: %w: the server or the connection to it is too slow", lane, storage.ErrUnavailable)
		case ctx.Err() != nil:
			return nil, nil
		case errors.Is(err, errRefused) && !recreated:
			// The consumer or the limits of the server were changed.
			s.lanes.get(lane).ready.Store(false)
			recreated = true
			continue
		case status == pullItemTooLarge && bytes < unlimitedBytes:
			n, bytes = 1, unlimitedBytes
			continue
		case err != nil:
			return nil, natserr.Wrap("fetch from "+string(lane), err)
		case status == pullNoConsumer:
			// Another instance has deleted the idle consumer, this server of the cluster does not know the
			// new consumer yet, or the server does not respond.
			s.lanes.get(lane).ready.Store(false)
			if recreated && time.Until(deadline) <= 0 {
				return nil, fmt.Errorf("fetch from %s: %w: the server does not respond", lane, storage.ErrUnavailable)
			} else if recreated && wait.Sleep(ctx, retryInterval) != nil {
				return nil, nil
			}
			recreated = true
			continue
		case status == pullNoItems: // other instances have fetched the expired items
			s.lanes.get(lane).leases.removeExpired(start.Add(-clockTolerance))
		case status == pullTryLater && wait.Sleep(ctx, min(retryInterval, max(time.Until(deadline), 0))) != nil:
			return nil, nil
		}
		recreated = false
		if time.Until(deadline) <= 0 {
			return nil, nil
		}
	}
}

// pullRequest is a request for items. With no_wait and expires, the server waits only for the first one.
type pullRequest struct {
	Batch    int           `json:"batch"`
	MaxBytes int           `json:"max_bytes"`
	NoWait   bool          `json:"no_wait"`
	Expires  time.Duration `json:"expires,omitempty"`
}

func newPullRequest(n, bytes int, wait time.Duration) pullRequest {
	return pullRequest{Batch: n, MaxBytes: bytes, NoWait: true, Expires: max(wait, 0)}
}

func (s *callStream) pullByteLimit() int {
	if time.Now().Unix() < s.slowUntil.Load() {
		return slowLinkPullBytes
	}
	return maxPullBytes
}

var errRefused = errors.New("the NATS server refuses to deliver")

// pull sends one request to the consumer of a lane.
func (s *callStream) pull(ctx context.Context, lane storage.Lane, request pullRequest) ([]storage.Delivery, pullStatus, error) {
	state := s.lanes.get(lane)
	state.RLock()
	defer state.RUnlock()
	if err := s.ensureLane(ctx, lane, state); err != nil {
		return nil, pullNoResponse, err
	}
	if err := s.updateLastSeqAfterReconnect(ctx); err != nil {
		return nil, pullNoResponse, err
	}
	if most := int(state.maxBatch.Load()); most > 0 {
		request.Batch = min(request.Batch, most)
	}
	// The server does not end a request that has met the limit of deliveries, unless it expires.
	if most := state.maxDeliveries.Load(); most > 0 && state.leases.len()+int64(request.Batch) > most {
		request.Expires = min(max(request.Expires, time.Millisecond), retryInterval)
	}
	data, err := json.Marshal(request)
	if err != nil {
		return nil, pullNoResponse, err
	}
	// There must be space for all items and the final response.
	messages := make(chan *nats.Msg, request.Batch+2)
	inbox := s.conn.NewInbox()
	subscription, err := s.conn.ChanSubscribe(inbox, messages)
	if err != nil {
		return nil, pullNoResponse, err
	}
	subject := s.apiPrefix() + "CONSUMER.MSG.NEXT." + s.queueName() + "." + consumerName(lane)
	if err := s.conn.PublishRequest(subject, inbox, data); err != nil {
		subscription.Unsubscribe()
		return nil, pullNoResponse, err
	}
	items, status, err := s.receivePulledItems(ctx, messages, request)
	if status == pullNoResponse && len(items) < request.Batch {
		go s.requeueLateItems(subscription, messages)
	} else {
		subscription.Unsubscribe()
	}
	return items, status, err
}

// requeueLateItems ends a request to which the server may still respond. It returns items that
// arrive late. Otherwise they would be delayed until their lease ends.
func (s *callStream) requeueLateItems(subscription *nats.Subscription, messages <-chan *nats.Msg) {
	closed := subscription.StatusChanged(nats.SubscriptionClosed)
	if subscription.Drain() != nil {
		return // the connection is closed
	}
	timer := time.NewTimer(serverRequestTimeout)
	defer timer.Stop()
	for {
		select {
		case msg := <-messages:
			msg.Nak() // does nothing for a status, which has no reply subject
		case <-closed:
			for len(messages) > 0 {
				(<-messages).Nak()
			}
			return
		case <-timer.C:
			return
		}
	}
}

// receivePulledItems receives items until the server has ended the request and all items have arrived. In a
// cluster, items can arrive after the end of the request. That is why the pull is our own: the client's Fetch drops such
// items, which then stay undelivered until their lease ends.
func (s *callStream) receivePulledItems(ctx context.Context, messages <-chan *nats.Msg, request pullRequest) (items []storage.Delivery, status pullStatus, err error) {
	timer := time.NewTimer(request.Expires + pullGrace)
	defer timer.Stop()
	var transferred chan struct{} // not nil when the response is late
	for want := request.Batch; len(items) < want; {
		select {
		case msg := <-messages:
			if msg.Reply == "" {
				status, want = parseStatus(msg), itemsSent(msg, request.Batch, len(items))
				if status == pullRefused {
					return items, status, fmt.Errorf("%w: %s %s", errRefused, msg.Header.Get("Status"), msg.Header.Get("Description"))
				}
				continue
			}
			d, err := s.newDelivery(msg)
			if err != nil {
				s.log.Error("received an item with an unknown reply subject", "reply", msg.Reply, "error", err)
				continue
			}
			items = append(items, d)
			if transferred != nil {
				return items, pullNoResponse, nil
			}
		case <-ctx.Done():
			for _, d := range items {
				d.(*delivery).release()
			}
			return nil, pullNoResponse, ctx.Err()
		case <-timer.C:
			s.slowUntil.Store(time.Now().Add(slowLinkPeriod).Unix())
			if len(items) > 0 {
				return items, pullNoResponse, nil
			}
			// A large item may be on its way. If it was returned, it would be late the next time too.
			done := make(chan struct{})
			transferred = done
			go func() { s.flushConnection(ctx); close(done) }()
		case <-transferred:
			if len(messages) == 0 {
				return nil, pullNoResponse, nil
			}
		}
	}
	return items, status, nil
}

// itemsSent returns how many items the server has sent for a request that it has ended: the size of
// the batch minus the rest in msg.
func itemsSent(msg *nats.Msg, batch, received int) int {
	rest, err := strconv.Atoi(msg.Header.Get("Nats-Pending-Messages"))
	if err != nil || rest < 0 || rest > batch {
		return received
	}
	return max(batch-rest, received)
}

// pullStatus is the reason why a request for items has ended.
type pullStatus int

const (
	pullNoResponse   pullStatus = iota // the server did not respond
	pullNoItems                        // the lane has no items to deliver
	pullTryLater                       // other requests are first, or the cluster elects a leader
	pullItemTooLarge                   // the next item is larger than MaxBytes
	pullNoConsumer                     // the consumer does not exist
	pullRefused                        // the request is not allowed, and will not be later
)

func parseStatus(msg *nats.Msg) pullStatus {
	description := msg.Header.Get("Description")
	switch msg.Header.Get("Status") {
	case "404":
		return pullNoItems
	case "408":
		if description == "Requests Pending" {
			return pullTryLater
		}
		return pullNoItems
	case "400":
		return pullRefused
	case "409":
		switch {
		case strings.HasPrefix(description, "Exceeded MaxRequest"), strings.Contains(description, "push based"):
			return pullRefused
		case strings.Contains(description, "Deleted"):
			return pullNoConsumer
		case strings.Contains(description, "MaxBytes"):
			return pullItemTooLarge
		}
		return pullTryLater
	case "503":
		return pullNoConsumer
	}
	return pullTryLater
}

// delivery implements storage.Delivery.
type delivery struct {
	store  *callStream
	leases *leases
	msg    *nats.Msg
	item   storage.Item
	times  int
	leased bool
	number uint64 // among the consumer's deliveries
	losses int    // of the queue, before this delivery
}

func (s *callStream) newDelivery(msg *nats.Msg) (*delivery, error) {
	meta, err := msg.Metadata()
	if err != nil {
		return nil, err
	}
	seq, times := meta.Sequence.Stream, int(meta.NumDelivered)
	state := s.lanes.get(s.laneOf(msg.Subject))
	// In a cluster, or while the lane was unserved, any instance may have replaced the consumer, which resets the count.
	isOldInCluster := s.knownQueue.replicas.Load() > 1 && time.Since(meta.Timestamp) > clockTolerance
	if s.maybeRedelivered(seq) || isOldInCluster || seq <= state.unservedThrough.Load() {
		times = max(times, 2)
	}
	d := &delivery{store: s, msg: msg, times: times, leased: meta.NumDelivered > 1, number: meta.Sequence.Consumer, losses: s.knownQueue.position().losses, item: storage.Item{
		Lane: s.laneOf(msg.Subject), Seq: seq, Data: msg.Data, Stored: meta.Timestamp, Format: itemFormat(msg.Header),
	}}
	d.leases = &state.leases
	d.leases.add(seq, time.Now().Add(s.cfg.Lease))
	return d, nil
}

func (d *delivery) Item() storage.Item { return d.item }

func (d *delivery) DeliveryCount() int { return d.times }

func (d *delivery) WasLeased() bool { return d.leased }

// Ack implements storage.Delivery. It returns when the server has applied it.
//
// On external servers the queue has the retention policy limits, and weir deletes each item itself. With a
// work queue, a cluster of NATS 2.14.9 loses items (TestKilledClusterMembers with 200 rounds):
//
//  1. A restarted server ignores the snapshot of a consumer if its own acknowledgement floor is higher, so it
//     does not learn about the deliveries that it has missed.
//  2. It treats these items as acknowledged.
//  3. When it becomes the leader of the stream, it deletes them (checkStateForInterestStream).
//
// With limits they remain, and redeliverSkippedItems finds them. The price is one more request for each call,
// after its slot is free again. A single external server pays it too, because the number of replicas can
// change, and the policy cannot. The embedded server has no replicas, and uses a work queue; see embeddedDelivery.
func (d *delivery) Ack(ctx context.Context) error {
	if err := d.store.remove(ctx, d.item.Seq, d.losses); err != nil && !errors.Is(err, storage.ErrNotFound) {
		return err
	}
	if d.store.knownQueue.position().losses != d.losses {
		return nil
	}
	// This only updates the consumer's counts at once. It also notices the deletion by itself.
	ctx, cancel := context.WithTimeout(ctx, pullGrace)
	defer cancel()
	_, _ = d.store.conn.RequestWithContext(ctx, d.msg.Reply, []byte("+ACK"))
	d.leases.remove(d.item.Seq)
	return nil
}

// Retry implements storage.Delivery. It does not use Msg.NakWithDelay, after which the client would refuse
// an Extend or another Retry of the same delivery.
func (d *delivery) Retry(ctx context.Context, delay time.Duration) error {
	body := "-NAK"
	if delay > 0 {
		body = fmt.Sprintf(`-NAK {"delay":%d}`, delay.Nanoseconds())
	}
	err := d.store.requestRetrying(ctx, nil, d.msg.Reply, []byte(body))
	if err == nil {
		d.leases.extend(d.item.Seq, time.Now().Add(max(delay, 0)))
	}
	return natserr.Wrap(fmt.Sprintf("delay item %d", d.item.Seq), err)
}

// Receipt implements storage.Delivery. A whole subject for each of many held calls would need four times the memory.
func (d *delivery) Receipt() storage.Receipt {
	d.store.lanes.get(d.item.Lane).ackSubject.Store(new(d.msg.Reply))
	return storage.Receipt{Seq: d.item.Seq, Number: d.number}
}

// RedeliverNow implements storage.Store. The server accepts a second NAK for a delivery, which it finds by SEQ and NUMBER.
func (s *callStream) RedeliverNow(lane storage.Lane, receipts []storage.Receipt) error {
	state, now := s.lanes.get(lane), time.Now()
	for _, r := range receipts {
		subject := strings.Split(*state.ackSubject.Load(), ".")
		fields := ackFields(subject)
		fields[3], fields[4] = strconv.FormatUint(r.Seq, 10), strconv.FormatUint(r.Number, 10)
		if err := s.conn.Publish(strings.Join(subject, "."), []byte("-NAK")); err != nil {
			return natserr.Wrap(fmt.Sprintf("recall item %d", r.Seq), err)
		}
		state.leases.extend(r.Seq, now)
	}
	return nil
}

// ackFields returns the parts of the subject for an acknowledgement from STREAM on, or nil:
// $JS.ACK.[DOMAIN.ACCOUNT.]STREAM.CONSUMER.TIMES.SEQ.NUMBER.NANOSECONDS.LEFT[.RANDOM]
func ackFields(parts []string) []string {
	switch {
	case len(parts) == 9:
		return parts[2:]
	case len(parts) >= 11:
		return parts[4:]
	}
	return nil
}

// Extend implements storage.Delivery.
func (d *delivery) Extend() error {
	d.leases.extend(d.item.Seq, time.Now().Add(d.store.cfg.Lease))
	return natserr.Wrap(fmt.Sprintf("extend item %d", d.item.Seq), d.msg.InProgress())
}

// release returns an item that the caller of FetchWithin did not get.
func (d *delivery) release() {
	d.leases.remove(d.item.Seq)
	d.msg.Nak()
}
