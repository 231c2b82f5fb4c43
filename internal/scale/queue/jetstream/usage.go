package jetstream

import (
	"context"
	"math"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// ItemUsage implements storage.Store.
func (s *callStream) ItemUsage(ctx context.Context) (storage.Usage, error) {
	info, err := s.queue.Info(ctx, jetstream.WithSubjectFilter(s.cfg.Name+".q.>"))
	if err != nil {
		return storage.Usage{}, natserr.Wrap("measure the lanes", err)
	}
	u := storage.Usage{Items: map[storage.Lane]int{}, MaxItems: int(s.cfg.MaxLane), Bytes: int64(info.State.Bytes), MaxBytes: usableBytes(info, s.cfg.MaxBytes)}
	for subject, n := range info.State.Subjects {
		u.Items[s.laneOf(subject)] = int(n)
	}
	u.DiskFree = math.MaxInt64
	return u, nil
}

// usableBytes returns the size of a stream, which an instance that has started later may have lowered.
func usableBytes(info *jetstream.StreamInfo, configured int64) int64 {
	if info.Config.MaxBytes > 0 {
		return min(info.Config.MaxBytes, configured)
	}
	return configured
}

// ensureStreamWithReserve is ensureStream for a stream that rejects messages when it is full. If its reserve is used up, because
// an older weir has filled it or the limit was lowered, it gets a new one above the limit until a later start. Otherwise no
// call with a callback could end, and the server would delete what exceeds a lowered limit.
func (s *Store) ensureStreamWithReserve(ctx context.Context, want jetstream.StreamConfig, existed bool) (jetstream.Stream, error) {
	lookUp, cancel := withTimeout(ctx)
	defer cancel()
	if current, err := s.js.Stream(lookUp, want.Name); err == nil { // ensureStream reports errors
		used, larger := int64(current.CachedInfo().State.Bytes), want
		larger.MaxBytes = used + storage.Reserve(want.MaxBytes, s.MaxItemSize())
		if larger.MaxBytes > want.MaxBytes {
			stream, err := s.ensureStream(ctx, larger, existed)
			if err == nil {
				return stream, nil
			}
			s.log.Warn("a full stream cannot get a reserve, so calls that queue others may not end; give the NATS servers more space", "stream", want.Name, "error", err)
			want.MaxBytes = max(want.MaxBytes, used)
		}
	}
	return s.ensureStream(ctx, want, existed)
}
