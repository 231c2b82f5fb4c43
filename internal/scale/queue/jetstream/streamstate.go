package jetstream

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// knownStream is what this instance has seen of a stream on external servers.
type knownStream struct {
	replicas atomic.Int64

	mu sync.Mutex
	at streamPosition
}

// streamPosition is the last sequence number of a stream, which only a loss can lower.
type streamPosition struct {
	lastSeq uint64
	losses  int
}

func (k *knownStream) position() streamPosition {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.at
}

// recordLastSeq records the last sequence number in a response, and reports whether it reveals a new loss. before is the
// position before the request, because responses can overtake each other. added is how many messages it has stored.
func (k *knownStream) recordLastSeq(before streamPosition, lastSeq, added uint64) (lost bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case before.losses != k.at.losses: // the response may be about the old stream
	case lastSeq < before.lastSeq+added:
		k.at = streamPosition{lastSeq, k.at.losses + 1}
		return true
	default:
		k.at.lastSeq = max(k.at.lastSeq, lastSeq)
	}
	return false
}

func (k *knownStream) countLoss() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.at.losses++
}

// lookUpStream looks up a stream, and observes it.
func (s *session) lookUpStream(ctx context.Context, name string) (jetstream.Stream, error) {
	before := s.known[name].position()
	stream, err := s.js.Stream(ctx, name)
	if err == nil {
		s.observeStream(before, stream.CachedInfo())
	}
	return stream, err
}

// observeStream learns from the description of a stream. before is its position before the request.
func (s *session) observeStream(before streamPosition, info *jetstream.StreamInfo) {
	if !s.traits.failsAlone {
		return
	}
	s.checkReplicas(info)
	if !hasQuorum(info) {
		return
	}
	name, lastSeq := info.Config.Name, info.State.LastSeq
	if name == s.queueName() {
		s.quorumAt.Store(new(time.Now()))
	}
	if info.Config.Replicas > 1 && lastSeq > 0 {
		lastSeq = max(lastSeq, before.lastSeq) // a new leader may still be applying messages
	}
	if s.known[name].recordLastSeq(before, lastSeq, 0) {
		s.logLoss(name)
	}
}

// Health implements storage.HealthReporter.
func (s *session) Health() storage.Health {
	h := storage.Health{Unavailable: s.traits.failsAlone && s.sinceQuorum() > switchServerAfter, Losses: map[string]int{}}
	h.Cause = s.outage.explain(h.Unavailable)
	if cause := s.backend.Outage(); cause != nil {
		h.Unavailable = true
		h.Cause = cause
	}
	for name, known := range s.known {
		h.Losses[strings.TrimPrefix(name, s.cfg.Name+"-")] = known.position().losses
	}
	return h
}
