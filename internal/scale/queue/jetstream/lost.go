package jetstream

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
)

// External servers lose a stream if their volumes are replaced, or somebody deletes it.
//
// The new stream must not use the sequence numbers of the old one again: when a call from the old stream ends,
// weir would remove the new call with its number. But a cluster creates a stream again by itself, and starts at 1.
// knownStream notices that, and then old calls remove nothing.

const (
	// The streams are checked after a request has found none, but not more often than every minStreamCheckInterval, and
	// at least every maxStreamCheckInterval.
	minStreamCheckInterval = time.Second
	maxStreamCheckInterval = 10 * time.Second
	// seqGapAfterLoss is more than the number of messages that a stream gets between two checks.
	seqGapAfterLoss = 10_000_000
	// streamUsedMetadataKey is in the metadata of a single copy in a cluster once it has had a message. All servers store the
	// metadata, so it reveals a loss that happens while no instance runs.
	streamUsedMetadataKey = "weir.used"
)

// checkStreamsIfMissing has the streams checked soon if err may mean that one is missing.
func (s *session) checkStreamsIfMissing(err error) {
	if errors.Is(err, jetstream.ErrStreamNotFound) || errors.Is(err, jetstream.ErrNoStreamResponse) {
		select {
		case s.suspected <- struct{}{}:
		default:
		}
	}
}

// watchStreams creates lost streams again.
func (s *Store) watchStreams(ctx context.Context) {
	failed := map[string]bool{}
	for wait.Sleep(ctx, minStreamCheckInterval) == nil {
		select {
		case <-s.suspected:
		case <-time.After(maxStreamCheckInterval - minStreamCheckInterval):
		case <-ctx.Done():
			return
		}
		for _, want := range s.streamConfigs() {
			if want.Name == s.queueName() && s.oldQueue.Load() {
				continue // it is missing for a moment while it is replaced
			}
			err := s.restoreStream(ctx, want)
			if err != nil && !failed[want.Name] && ctx.Err() == nil {
				s.log.Error("NATS has lost a stream with all that it contained, and weir cannot create it again yet; asynchronous calls fail until it can", "stream", want.Name, "error", err)
			}
			failed[want.Name] = err != nil
		}
		if s.secret.Load() != nil {
			_, _ = s.Secret(ctx) // stores it again if it is lost; the next check repeats that
		}
	}
}

// restoreStream returns an error only if a stream is known to be missing, and was not created.
func (s *Store) restoreStream(ctx context.Context, want jetstream.StreamConfig) error {
	check, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	stream, err := s.lookUpStream(check, want.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		want.FirstSeq = s.known[want.Name].position().lastSeq + seqGapAfterLoss
		stream, err = s.ensureStream(ctx, want, true)
		if err != nil {
			s.lowerDuplicateWindow(err)
			return err
		}
	}
	// Each of these may change the settings, which the next one would undo.
	if err == nil && hasQuorum(stream.CachedInfo()) && !s.addReplicas(check, stream.CachedInfo()) && !s.markStreamUsed(check, stream.CachedInfo()) {
		_, _ = s.clearFirstSeq(check, stream) // in case that failed when the stream was created
	}
	return nil
}

// markStreamUsed updates streamUsedMetadataKey, and reports whether that was necessary.
func (s *Store) markStreamUsed(ctx context.Context, info *jetstream.StreamInfo) (updateNeeded bool) {
	used := info.State.LastSeq > 0
	if !inCluster(info) || info.Config.Replicas > 1 || used == (info.Config.Metadata[streamUsedMetadataKey] != "") {
		return false
	}
	_, _ = s.js.UpdateStream(ctx, withMetadataKey(info.Config, streamUsedMetadataKey, used)) // the next check repeats it
	return true
}

func (s *Store) observeStreamAtStart(info *jetstream.StreamInfo) {
	before := s.known[info.Config.Name].position()
	if info.Config.Metadata[streamUsedMetadataKey] != "" {
		before.lastSeq = 1
	}
	s.observeStream(before, info)
}

func (s *session) logLoss(stream string) {
	lost := map[string]string{
		s.queueName():                "the calls and callbacks that were queued; they will not run, so send them again",
		s.cfg.Name + "-records":      "the states and results of calls, and the Idempotency-Keys",
		s.cfg.Name + "-dead-letters": "the dead letters",
		s.cfg.Name + "-meta":         "the secret for Idempotency-Keys, unless a running instance has it",
	}
	s.log.Error("NATS has lost a stream or its newest messages, and weir goes on without them; check that the servers have persistent volumes, that a cluster stores three replicas, and that nobody deletes weir's streams",
		"stream", stream, "lost", lost[stream])
}
