package queue

import (
	"context"
	"encoding/binary"
	"maps"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// While the store is away, nobody can extend a lease, so afterwards it delivers calls that still run. Each instance therefore tells
// the others which calls it has: it claims them. Claims are notifications, and are not stored.

const (
	claimsPerLease = 15
	// maxClaims keeps a notification below the default max_payload of NATS.
	maxClaims = 100_000
	// A notification has the number of its instance, and then one claimKey after the other, each of claimSize bytes.
	claimSize = 8
)

// claimKey includes the nonce, because a store that has lost its data reuses sequence numbers.
func claimKey(id storage.ID) uint64 { return binary.BigEndian.Uint64(id.Nonce[:]) ^ id.Seq }

// repeatClaims also runs during a drain, and without calls: silence would make the others wait after an outage.
func (q *Queue) repeatClaims(ctx context.Context) {
	q.sendClaims()
	for wait.Sleep(ctx, q.claims.interval()) == nil {
		q.sendClaims()
	}
}

// sendClaims replaces the earlier claims of this instance. It leaves out calls whose leases cannot have expired yet.
func (q *Queue) sendClaims() {
	message := binary.BigEndian.AppendUint64([]byte{notifyClaims}, q.peers.instance)
	for _, j := range q.jobs.all() {
		if time.Since(j.deliveredAt) > q.claims.lease/2 && len(message) < maxClaims*claimSize {
			message = binary.BigEndian.AppendUint64(message, claimKey(j.id))
		}
	}
	_ = q.cfg.Store.Notify(message) // claims are repeated, and expire
}

// leaveToOwner hands back a call that another instance may have. It returns until that one extends its lease.
func (j *job) leaveToOwner() jobDecision {
	return jobDecision{action: actionRequeue, delay: j.q.claims.interval()}
}

// peerClaims knows which calls the other instances have.
type peerClaims struct {
	self      uint64
	lease     time.Duration
	startedAt time.Time

	mu    sync.Mutex
	peers map[uint64]peerClaim
	// receivedAt is when claims have last arrived, including this instance's own. backAt is when the last outage has ended.
	receivedAt, backAt time.Time
}

type peerClaim struct {
	seenAt time.Time
	// calls is nil for a version of weir that sends no claims.
	calls map[uint64]bool
}

func newPeerClaims(self uint64, lease time.Duration, now time.Time) *peerClaims {
	return &peerClaims{self: self, lease: lease, startedAt: now, receivedAt: now, peers: map[uint64]peerClaim{}}
}

func (c *peerClaims) interval() time.Duration { return c.lease / claimsPerLease }

// receive reads a notification of sendClaims.
func (c *peerClaims) receive(message []byte, now time.Time) {
	if len(message) < claimSize {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noticeOutage(now)
	c.receivedAt = now
	if instance := binary.BigEndian.Uint64(message); instance != c.self {
		calls := make(map[uint64]bool, len(message)/claimSize)
		for keys := message[claimSize:]; len(keys) >= claimSize; keys = keys[claimSize:] {
			calls[binary.BigEndian.Uint64(keys)] = true
		}
		c.peers[instance] = peerClaim{now, calls}
	}
	if now.Sub(c.backAt) > c.lease {
		maps.DeleteFunc(c.peers, func(_ uint64, p peerClaim) bool { return now.Sub(p.seenAt) > c.lease })
	}
}

// noticePeer records an instance that has sent an activity report. During a rolling update, that may be all that it sends.
func (c *peerClaims) noticePeer(instance uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.peers[instance].calls == nil {
		c.peers[instance] = peerClaim{seenAt: now}
	}
}

// noticeOutage is called with mu when something arrives from the store. Each silence counts once, so lost notifications cannot
// hold calls forever.
func (c *peerClaims) noticeOutage(now time.Time) {
	if now.Sub(c.receivedAt) > c.lease/3 && !c.backAt.After(c.receivedAt) {
		c.backAt = now
	}
}

// mayRunElsewhere reports whether a delivered call must be left alone for now. The claims of a dead instance expire before its
// leases do. After an outage, each instance has one lease to send its claims.
func (c *peerClaims) mayRunElsewhere(id storage.ID, wasLeased bool, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noticeOutage(now)
	for _, p := range c.peers {
		isAwaited := now.Sub(c.backAt) < c.lease && (p.calls == nil || p.seenAt.Before(c.backAt))
		if isAwaited && wasLeased || p.calls[claimKey(id)] && (isAwaited || now.Sub(p.seenAt) < c.lease/2) {
			return true
		}
	}
	return false
}

// isWarmingUp reports whether this instance is too new to have the claims of all others.
func (c *peerClaims) isWarmingUp(now time.Time) bool { return now.Sub(c.startedAt) < 2*c.interval() }
