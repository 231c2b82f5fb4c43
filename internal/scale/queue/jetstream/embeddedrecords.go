package jetstream

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// embeddedRecords wraps the recordStream of the embedded server, which has no other writers.
type embeddedRecords struct {
	*recordStream
	server *embedded.Server
	// lastAtOpen is the number of the last record that an earlier process has saved, and largest the size of the largest since.
	lastAtOpen uint64
	largest    atomic.Int64
	// committed is the number of a record that is on the disk, like all before it.
	committed atomic.Uint64
}

func newEmbeddedRecords(records *recordStream, server *embedded.Server) *embeddedRecords {
	return &embeddedRecords{recordStream: records, server: server, lastAtOpen: records.records.CachedInfo().State.LastSeq}
}

// admit makes space and room for a record, and notes its size.
func (s *embeddedRecords) admit(ctx context.Context, record []byte) {
	s.server.MakeSpaceForRecord(ctx, len(record))
	s.server.LimitBlocks(s.cfg.recordsName())
	size := int64(len(record))
	for known := s.largest.Load(); size > known; known = s.largest.Load() {
		s.largest.CompareAndSwap(known, size)
	}
}

func (s *embeddedRecords) Save(ctx context.Context, id storage.ID, record []byte, keep time.Duration) error {
	s.admit(ctx, record)
	return s.recordStream.Save(ctx, id, record, keep)
}

func (s *embeddedRecords) SaveAll(ctx context.Context, records []storage.EncodedRecord, keep time.Duration) error {
	for _, r := range records {
		s.admit(ctx, r.Data)
	}
	return s.recordStream.SaveAll(ctx, records, keep)
}

func (s *embeddedRecords) SaveUnlessEnded(ctx context.Context, id storage.ID, record []byte, keep time.Duration, ended func([]byte) bool) error {
	s.admit(ctx, record)
	return s.recordStream.SaveUnlessEnded(ctx, id, record, keep, ended)
}

func (s *embeddedRecords) MaxRecordSize(after uint64) int {
	if after < s.lastAtOpen {
		return s.MaxItemSize()
	}
	return int(s.largest.Load())
}

// LastRecordSequence keeps the numbers up to its result from being used again after a power failure. A reader would skip those records.
func (s *embeddedRecords) LastRecordSequence(ctx context.Context) (uint64, error) {
	last, err := s.recordStream.LastRecordSequence(ctx)
	if err != nil || last == s.committed.Load() {
		return last, err
	}
	if err := s.server.Commit(ctx, s.cfg.recordsName(), false); err != nil {
		return last, err
	}
	s.committed.Store(last)
	return last, nil
}
