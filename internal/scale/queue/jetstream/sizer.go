package jetstream

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
)

// streamSizer fits the streams on external servers into the account's quota while the store opens. It changes only the sizes that
// Config has left at zero, and writes them into Store.cfg. A failed change never keeps the store closed.
type streamSizer struct {
	store *Store
	// adjustable has these sizes by the name of their stream.
	adjustable map[string]adjustableSize
	plan       sizePlan
}

type adjustableSize struct {
	setting *int64
	full    int64
}

// newStreamSizer takes the Config as it was before its defaults were applied.
func newStreamSizer(s *Store, given Config) *streamSizer {
	z := &streamSizer{store: s, adjustable: map[string]adjustableSize{}}
	add := func(stream string, given int64, setting *int64) {
		if given == 0 && s.traits.isShared {
			z.adjustable[stream] = adjustableSize{setting: setting, full: *setting}
		}
	}
	add(s.cfg.queueName(), given.MaxBytes, &s.cfg.MaxBytes)
	add(s.cfg.recordsName(), given.RecordBytes, &s.cfg.RecordBytes)
	add(s.cfg.lettersName(), given.LetterBytes, &s.cfg.LetterBytes)
	return z
}

// makeSpace chooses the sizes, and shrinks the streams that are larger. Call it when only the meta stream is sure to exist,
// and call grow when all do: one may need the space that another gives up.
func (z *streamSizer) makeSpace(ctx context.Context) error {
	if len(z.adjustable) == 0 {
		return nil
	}
	streams, err := z.readNeeds(ctx)
	if err != nil || streams == nil {
		return err
	}
	z.plan = z.choose(ctx, streams)
	for _, stream := range streams {
		if !stream.isAdjustable {
			continue
		}
		size := z.plan[stream.name]
		mustShrink := size < min(stream.size, stream.full)
		if stream.size > 0 && !(mustShrink && z.resize(ctx, stream.name, size)) {
			size = min(stream.size, stream.full)
		}
		*z.adjustable[stream.name].setting = size
	}
	return nil
}

// grow enlarges the streams that are smaller than planned.
func (z *streamSizer) grow(ctx context.Context) {
	for name, size := range z.adjustable {
		if planned := z.plan[name]; planned > *size.setting && z.resize(ctx, name, planned) {
			*size.setting = planned
		}
	}
}

// readNeeds describes all streams. It returns nil if they already have their full sizes and all copies, or if the queue has
// format 1, which only streamMigrator may change.
func (z *streamSizer) readNeeds(ctx context.Context) (streams []streamNeed, err error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	s, isComplete := z.store, true
	for _, want := range s.streamConfigs() {
		var info *jetstream.StreamInfo
		if stream, err := s.js.Stream(ctx, want.Name); err == nil {
			info = stream.CachedInfo()
		} else if !errors.Is(err, jetstream.ErrStreamNotFound) {
			return nil, s.explainError("stream "+want.Name, err)
		}
		if info != nil && s.isLegacyQueue(info.Config) {
			return nil, nil
		}
		need := z.needOf(want, info)
		isComplete = isComplete && need.size >= need.full && info.Config.Replicas >= need.maxCopies
		streams = append(streams, need)
	}
	if isComplete {
		return nil, nil
	}
	return streams, nil
}

// needOf describes a stream. info is nil if it does not exist.
func (z *streamSizer) needOf(want jetstream.StreamConfig, info *jetstream.StreamInfo) streamNeed {
	need := streamNeed{name: want.Name, full: want.MaxBytes, minCopies: 1}
	if size, ok := z.adjustable[want.Name]; ok {
		need.full = size.full
		need.isAdjustable = true
	}
	getsMoreCopies := inCluster(z.store.meta.CachedInfo())
	if info != nil {
		need.size = info.Config.MaxBytes
		if need.size <= 0 { // somebody has removed the limit
			need.size = need.full
		}
		need.data = int64(info.State.Bytes)
		need.minCopies = info.Config.Replicas
		getsMoreCopies = getsMoreCopies && info.Config.Metadata[underReplicatedMetadataKey] != ""
	}
	if want.Replicas > 0 {
		need.minCopies = want.Replicas
	}
	need.maxCopies = need.minCopies
	if getsMoreCopies && want.Replicas == 0 {
		need.maxCopies = max(need.minCopies, defaultReplicas)
	}
	return need
}

// choose returns the sizes, and logs what the quota costs. If none are known to fit, it leaves the decision to the servers.
func (z *streamSizer) choose(ctx context.Context, streams []streamNeed) sizePlan {
	s, full := z.store, sizePlan{}
	for _, stream := range streams {
		full[stream.name] = stream.full
	}
	q, err := z.readQuota(ctx, streams)
	if err != nil {
		s.log.Warn("the room in the NATS account is unknown, so weir asks for its default sizes", "error", err)
		return full
	}
	if limited := q.limitCopies(streams); len(limited) > 0 {
		s.log.Warn("the NATS account allows too few streams with three copies, so some of weir's get fewer, and calls may fail while a server is down; weir needs four: give the account a tier R3, or raise max_streams of that tier, and restart weir",
			"streams", limited)
	}
	plan, hasAllCopies := q.plan(streams)
	if plan == nil {
		return full
	}
	logFor := func(copies int) *slog.Logger {
		tier := q[q.tierFor(copies)]
		return s.log.With("copies", copies, "account_limit", tier.limit, "reserved_by_others", tier.limit-tier.free)
	}
	if !hasAllCopies {
		items := streams[slices.IndexFunc(streams, func(n streamNeed) bool { return n.name == s.queueName() })]
		logFor(items.maxCopies).Warn("the NATS account has no room for three copies of weir's streams and their data, so calls may fail while a server is down; raise the account's max_file, or lower or unset WEIR_ASYNC_MAX_STORE, and restart weir when the queue is short")
	}
	if i := slices.IndexFunc(streams, func(n streamNeed) bool { return plan[n.name] != n.full }); i >= 0 {
		logFor(streams[i].copies(hasAllCopies)).Warn("the store is smaller than by default, so that all its copies fit into the NATS account; a large backlog gets 503 sooner, and fewer results and dead letters are kept; for more, raise the account's max_file or disk_max_stream_bytes, and restart weir",
			"queue_bytes", plan[s.queueName()], "result_bytes", plan[s.cfg.recordsName()], "dead_letter_bytes", plan[s.cfg.lettersName()])
	}
	return plan
}

// readQuota lists the account's streams only if it has a limit, and others have streams in it. The account's own sum does
// not count their copies.
func (z *streamSizer) readQuota(ctx context.Context, own []streamNeed) (quota, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	account, err := retry(ctx, z.store.session, z.store.js.AccountInfo)
	if err != nil {
		return nil, err
	}
	streamsOfOthers, hasLimit := 0, false
	for _, tier := range tiersOf(account) {
		streamsOfOthers += tier.Streams
		hasLimit = hasLimit || tier.Limits.MaxStore >= 0
	}
	for _, stream := range own {
		if stream.size > 0 {
			streamsOfOthers--
		}
	}
	if !hasLimit || streamsOfOthers == 0 {
		return newQuota(account, nil), nil
	}
	go z.cancelIfDenied(ctx, cancel)
	var others []jetstream.StreamConfig
	list := z.store.js.ListStreams(ctx)
	for info := range list.Info() {
		if z.store.known[info.Config.Name] == nil {
			// A stream without a size reserves nothing, but its data counts against the limit.
			info.Config.MaxBytes = max(info.Config.MaxBytes, int64(info.State.Bytes))
			others = append(others, info.Config)
		}
	}
	return newQuota(account, others), list.Err()
}

// cancelIfDenied ends a request that the user has no permission for, because the server never answers it. The store opens
// without that permission, so the denial must not explain later errors.
func (z *streamSizer) cancelIfDenied(ctx context.Context, cancel context.CancelFunc) {
	for wait.Sleep(ctx, retryInterval) == nil {
		if z.store.permissionError.Swap(nil) != nil {
			cancel()
		}
	}
}

// resize changes the size of a stream, and reports whether it has.
func (z *streamSizer) resize(ctx context.Context, name string, size int64) (resized bool) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	err := z.updateSize(ctx, name, size)
	if err != nil {
		z.store.log.Warn("a stream keeps its size until weir starts again; check the room in the NATS account and on its servers", "stream", name, "wanted_bytes", size, "error", err)
	}
	return err == nil
}

func (z *streamSizer) updateSize(ctx context.Context, name string, size int64) error {
	stream, err := z.store.js.Stream(ctx, name)
	if err != nil {
		return err
	}
	info := stream.CachedInfo()
	// The server would delete what does not fit. Without a quorum, it may not know all that the stream has.
	if !hasQuorum(info) || int64(info.State.Bytes) > size {
		return errors.New("its data may not fit")
	}
	info.Config.MaxBytes = size
	_, err = z.store.js.UpdateStream(ctx, info.Config)
	return err
}
