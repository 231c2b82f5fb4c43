package jetstream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func (c *Config) queueName() string { return c.Name + "-queue" }

func (s *session) queueName() string { return s.cfg.queueName() }

func (c *Config) recordsName() string { return c.Name + "-records" }

func (c *Config) lettersName() string { return c.Name + "-dead-letters" }

// baseConfig returns the settings that all streams have. AllowDirect is off on external servers, so that reads go to
// the leader: followers may be behind. A leader that has just lost its connection may still return old data for
// some seconds. Then a call may run twice, but is not lost.
func (s *Store) baseConfig() jetstream.StreamConfig {
	return jetstream.StreamConfig{Storage: jetstream.FileStorage, Replicas: s.cfg.Replicas, Metadata: maps.Clone(s.traits.streamMetadata)}
}

func (s *Store) queueConfig() jetstream.StreamConfig {
	items := s.baseConfig()
	items.Name, items.Subjects = s.queueName(), []string{s.cfg.Name + ".q.>"}
	items.Description = "weir: calls that are queued"
	items.Discard, items.DiscardNewPerSubject = jetstream.DiscardNew, true
	if s.traits.ackDeletes {
		items.Retention = jetstream.WorkQueuePolicy
	}
	items.MaxBytes, items.MaxMsgsPerSubject = s.cfg.MaxBytes, s.cfg.MaxLane
	items.Duplicates = s.duplicateWindow()
	return items
}

// streamConfigs returns the settings of all streams, in the order in which they are created.
func (s *Store) streamConfigs() [4]jetstream.StreamConfig {
	items, records, letters, meta := s.queueConfig(), s.baseConfig(), s.baseConfig(), s.baseConfig()

	records.Name, records.Subjects = s.cfg.recordsName(), []string{s.cfg.Name + ".r.>"}
	records.Description = "weir: the records of asynchronous calls"
	records.MaxMsgsPerSubject, records.AllowMsgTTL = 1, true
	records.MaxBytes, records.MaxMsgs = s.cfg.RecordBytes, s.backend.MaxRecords()
	records.AllowDirect = s.traits.directReads

	letters.Name, letters.Subjects = s.cfg.lettersName(), []string{s.cfg.Name + ".d.>"}
	letters.Description = "weir: calls that were given up"
	letters.Discard, letters.MaxBytes = jetstream.DiscardNew, s.cfg.LetterBytes

	meta.Name, meta.Subjects = s.cfg.Name+"-meta", []string{s.cfg.Name + ".m.>"}
	meta.Description = "weir: state that all weir instances share"
	meta.MaxMsgsPerSubject, meta.MaxBytes = 1, 1<<20

	return [...]jetstream.StreamConfig{meta, items, records, letters}
}

// ensureStreams creates missing streams and updates the settings of existing ones.
func (s *Store) ensureStreams(ctx context.Context, sizer *streamSizer) error {
	all := s.streamConfigs()
	lost, err := s.checkStreams(ctx, all[:])
	if err != nil {
		return err
	}
	meta := all[0]
	s.meta, err = s.ensureStream(ctx, meta, lost[meta.Name])
	if err != nil {
		return err
	}
	if err := sizer.makeSpace(ctx); err != nil {
		return err
	}
	all = s.streamConfigs()
	items, records, letters := all[1], all[2], all[3]
	if lost[items.Name] { // the last number is unknown, and other instances may still run calls; see lost.go
		items.FirstSeq = uint64(time.Now().UnixMilli())
	}
	if !s.traits.ackDeletes { // the queue of format 1 was always a work queue
		s.calls.queue, err = s.openLegacyQueue(ctx)
	}
	if err == nil && s.calls.queue == nil {
		s.calls.queue, err = s.ensureStreamWithReserve(ctx, items, lost[items.Name])
	}
	if err == nil {
		s.outcomes.records, err = s.ensureStream(ctx, records, lost[records.Name])
	}
	if err == nil {
		s.outcomes.recordsByID, err = s.withoutDirectReads(ctx, s.outcomes.records)
	}
	if err == nil {
		s.deadLetters.letters, err = s.ensureStreamWithReserve(ctx, letters, false)
	}
	return err
}

// withoutDirectReads returns a handle whose reads go to the server's workers. A direct read holds up the whole connection
// while the server loads a block, which reads in a random order need all the time.
func (s *Store) withoutDirectReads(ctx context.Context, stream jetstream.Stream) (jetstream.Stream, error) {
	config := stream.CachedInfo().Config
	if !config.AllowDirect {
		return stream, nil
	}
	stream, err := s.js.Stream(ctx, config.Name)
	if err != nil {
		return nil, s.explainError("stream "+config.Name, err)
	}
	stream.CachedInfo().Config.AllowDirect = false // the client library decides by this
	return stream, nil
}

// checkStreams returns an error if one of the streams has a newer format, or is not weir's. Then none may be
// changed. A stream on external servers is lost if it is missing, although one that is created after it exists.
func (s *Store) checkStreams(ctx context.Context, all []jetstream.StreamConfig) (lost map[string]bool, err error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	lost = map[string]bool{}
	laterExists := false
	s.creating = true
	for _, want := range slices.Backward(all) {
		stream, err := s.js.Stream(ctx, want.Name)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			lost[want.Name] = laterExists && s.traits.failsAlone
			continue
		} else if err != nil {
			return nil, s.explainError("stream "+want.Name, err)
		}
		laterExists = true
		s.creating = s.creating && stream.CachedInfo().State.LastSeq == 0
		current := stream.CachedInfo().Config
		if err := storage.CheckFormat("stream "+want.Name, current.Metadata[formatMetadataKey]); err != nil {
			return nil, err
		}
		if !isCompatibleStream(current, want) && !s.isLegacyQueue(current) {
			return nil, fmt.Errorf("stream %s was not created by weir (retention %s, storage %s, subjects %s), and is left unchanged: give weir's streams another prefix with WEIR_NATS_PREFIX",
				want.Name, current.Retention, current.Storage, current.Subjects)
		}
	}
	return lost, nil
}

// ensureStream creates or updates a stream. With existed, it reports a missing one as lost.
func (s *Store) ensureStream(ctx context.Context, want jetstream.StreamConfig, existed bool) (jetstream.Stream, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	stream, err := s.js.Stream(ctx, want.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		if err := s.backend.CheckNewStream(want.Name); err != nil {
			return nil, err
		}
		stream, err = s.createStream(ctx, want)
		if err == nil && existed {
			s.known[want.Name].countLoss()
			s.logLoss(want.Name)
		}
		if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another instance was faster
			stream, err = s.js.Stream(ctx, want.Name)
		}
	}
	if err != nil {
		return nil, s.explainError("stream "+want.Name, err)
	}
	if err := s.backend.MarkCreated(want.Name); err != nil {
		return nil, err
	}
	stream, err = s.clearFirstSeq(ctx, stream)
	if err != nil {
		return nil, s.explainError("change settings of stream "+want.Name, err)
	}
	changed, differs := mergeConfig(stream.CachedInfo().Config, want)
	if !differs {
		return stream, nil
	}
	s.log.Info("updating the settings of a stream", "stream", want.Name)
	stream, err = s.js.UpdateStream(ctx, changed)
	return stream, s.explainError("change settings of stream "+want.Name, err)
}

// clearFirstSeq removes the first sequence number from the settings of a stream, which keeps its numbers. With
// that setting, NATS 2.11.0 deletes all messages when it starts, unless the first one is gone.
func (s *Store) clearFirstSeq(ctx context.Context, stream jetstream.Stream) (jetstream.Stream, error) {
	config := stream.CachedInfo().Config
	if config.FirstSeq == 0 || !s.isNATS211() {
		return stream, nil
	}
	config.FirstSeq = 0
	return s.js.UpdateStream(ctx, config)
}

// isCompatibleStream reports whether a stream has the wanted subject, and the settings that cannot be changed.
func isCompatibleStream(current, want jetstream.StreamConfig) bool {
	return current.Retention == want.Retention && current.Storage == want.Storage && slices.Contains(current.Subjects, want.Subjects[0])
}

// mergeConfig returns the current settings of a stream, changed to those that weir needs, and
// whether they differ. Other settings, such as the placement, do not change.
func mergeConfig(current, want jetstream.StreamConfig) (_ jetstream.StreamConfig, changed bool) {
	merged := current
	merged.Subjects = want.Subjects
	merged.Discard, merged.DiscardNewPerSubject = want.Discard, want.DiscardNewPerSubject
	merged.MaxBytes, merged.MaxMsgsPerSubject = want.MaxBytes, want.MaxMsgsPerSubject
	merged.MaxMsgs, merged.MaxAge = want.MaxMsgs, 0
	merged.AllowMsgTTL, merged.AllowDirect = want.AllowMsgTTL, want.AllowDirect
	merged.Metadata = map[string]string{}
	maps.Copy(merged.Metadata, current.Metadata)
	maps.Copy(merged.Metadata, want.Metadata)
	if want.Replicas > 0 {
		merged.Replicas = want.Replicas
		delete(merged.Metadata, underReplicatedMetadataKey)
	}
	if want.Duplicates > 0 {
		merged.Duplicates = want.Duplicates
	}
	unlimited := func(n int64) int64 {
		if n == 0 {
			return -1
		}
		return n
	}
	same := len(current.Subjects) == 1 && current.Subjects[0] == merged.Subjects[0] &&
		current.Discard == merged.Discard && current.DiscardNewPerSubject == merged.DiscardNewPerSubject &&
		unlimited(current.MaxBytes) == unlimited(merged.MaxBytes) &&
		unlimited(current.MaxMsgsPerSubject) == unlimited(merged.MaxMsgsPerSubject) &&
		unlimited(current.MaxMsgs) == unlimited(merged.MaxMsgs) && current.MaxAge == 0 &&
		current.AllowMsgTTL == merged.AllowMsgTTL && current.AllowDirect == merged.AllowDirect &&
		current.Replicas == merged.Replicas && current.Duplicates == merged.Duplicates &&
		maps.Equal(current.Metadata, merged.Metadata)
	return merged, !same
}

// explainError is natserr.Wrap with advice for common mistakes in the setup of the server.
func (s *session) explainError(action string, err error) error {
	if err == nil {
		return nil
	}
	if denied := s.permissionError.Load(); denied != nil {
		return fmt.Errorf("%s: the NATS server denies access: %s; allow this user to publish to %s>, $JS.ACK.> and %s.>, and to subscribe to _INBOX.> and %[4]s.news", action, *denied, s.apiPrefix(), s.cfg.Name)
	}
	if _, ok := errors.AsType[*jetstream.APIError](err); ok {
		return s.backend.Explain(action, err)
	}
	return natserr.Wrap(action, err)
}

var errNoJetStream = errors.New("the NATS server has no JetStream: start it with nats-server -js, and enable JetStream for this account; if it is a leaf node, set WEIR_NATS_DOMAIN to the domain that has JetStream")
